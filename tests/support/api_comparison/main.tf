# What Terraform applies to both swarms. Each service differs from the minimal one in one group of arguments.

terraform {
  required_providers {
    # conda-forge's package puts kreuzwerker/docker under this name.
    docker = { source = "hashicorp/docker" }
  }
}

locals {
  # The provider has the swarm look the image up. This registry is on the host's loopback, where nothing listens.
  image = "127.0.0.1:5000/app:1"
}

resource "docker_network" "minimal" {
  name   = "tf-minimal"
  driver = "overlay"
}

resource "docker_network" "subnet" {
  name   = "tf-subnet"
  driver = "overlay"
  ipam_config { subnet = "10.71.0.0/24" }
}

resource "docker_network" "options" {
  name    = "tf-options"
  driver  = "overlay"
  options = { encrypted = "" }
}

resource "docker_network" "full" {
  name       = "tf-full"
  driver     = "overlay"
  attachable = true
  internal   = true
  labels {
    label = "tier"
    value = "front"
  }
  ipam_config {
    subnet   = "10.72.0.0/24"
    ip_range = "10.72.0.128/25"
    gateway  = "10.72.0.254"
  }
}

resource "docker_secret" "key" {
  name = "tf-key"
  data = base64encode("key")
  labels {
    label = "tier"
    value = "front"
  }
}

resource "docker_config" "settings" {
  name = "tf-settings"
  data = base64encode("settings")
}

resource "docker_service" "minimal" {
  name = "tf-minimal"
  task_spec {
    container_spec { image = local.image }
  }
}

resource "docker_service" "global" {
  name = "tf-global"
  task_spec {
    container_spec { image = local.image }
  }
  mode { global = true }
  endpoint_spec { mode = "dnsrr" }
}

resource "docker_service" "limits" {
  name = "tf-limits"
  task_spec {
    container_spec { image = local.image }
    resources {
      limits { memory_bytes = 67108864 }
    }
  }
}

resource "docker_service" "reservation" {
  name = "tf-reservation"
  task_spec {
    container_spec { image = local.image }
    resources {
      reservation { memory_bytes = 16777216 }
    }
  }
}

resource "docker_service" "empty_resources" {
  name = "tf-empty-resources"
  task_spec {
    container_spec { image = local.image }
    resources {}
    placement {}
  }
}

resource "docker_service" "default_blocks" {
  name = "tf-default-blocks"
  task_spec {
    container_spec {
      image = local.image
      healthcheck { test = ["CMD", "true"] }
      dns_config { nameservers = ["10.0.0.53"] }
    }
    log_driver { name = "local" }
  }
  update_config {}
  rollback_config {}
  endpoint_spec {
    ports { target_port = 80 }
  }
}

resource "docker_service" "zeros" {
  name = "tf-zeros"
  task_spec {
    container_spec {
      image             = local.image
      stop_grace_period = "0s"
    }
    restart_policy {
      condition    = "any"
      delay        = "0s"
      max_attempts = 0
      window       = "0s"
    }
  }
  mode {
    replicated { replicas = 0 }
  }
  update_config { parallelism = 0 }
}

resource "docker_service" "no_monitor" {
  name = "tf-no-monitor"
  task_spec {
    container_spec { image = local.image }
  }
  update_config { monitor = "0s" }
}

resource "docker_service" "restart_condition" {
  name = "tf-restart-condition"
  task_spec {
    container_spec { image = local.image }
    restart_policy { condition = "on-failure" }
  }
}

resource "docker_service" "network_by_name" {
  name = "tf-network-by-name"
  task_spec {
    container_spec { image = local.image }
    networks_advanced { name = docker_network.minimal.name }
  }
}

resource "docker_service" "mounts" {
  name = "tf-mounts"
  task_spec {
    container_spec {
      image = local.image
      mounts {
        type   = "volume"
        source = "tf-plain"
        target = "/plain"
      }
      mounts {
        type   = "volume"
        source = "tf-no-copy"
        target = "/no-copy"
        volume_options { no_copy = true }
      }
      mounts {
        type   = "bind"
        source = "/srv"
        target = "/srv"
        bind_options {}
      }
    }
  }
}

resource "docker_service" "full" {
  name = "tf-full"
  labels {
    label = "tier"
    value = "front"
  }
  task_spec {
    container_spec {
      image             = local.image
      command           = ["httpd"]
      args              = ["-f"]
      hostname          = "web-{{.Task.Slot}}"
      env               = { B = "2", A = "1" }
      dir               = "/www"
      user              = "7:8"
      groups            = ["video", "audio"]
      read_only         = true
      stop_signal       = "SIGQUIT"
      stop_grace_period = "3s"
      sysctl            = { "net.core.somaxconn" = "9" }
      cap_add           = ["SYS_TIME", "CAP_NET_ADMIN"]
      cap_drop          = ["MKNOD"]
      labels {
        label = "tier"
        value = "front"
      }
      privileges {
        se_linux_context { level = "s0" }
      }
      mounts {
        type      = "volume"
        source    = "tf-uploads"
        target    = "/uploads"
        read_only = true
        volume_options {
          no_copy        = true
          driver_name    = "local"
          driver_options = { type = "tmpfs", device = "tmpfs" }
          labels {
            label = "kind"
            value = "uploads"
          }
        }
      }
      mounts {
        type   = "tmpfs"
        target = "/scratch"
        tmpfs_options {
          size_bytes = 1048576
          mode       = 448
        }
      }
      healthcheck {
        test         = ["CMD", "true"]
        interval     = "5s"
        timeout      = "2s"
        start_period = "30s"
        retries      = 4
      }
      hosts {
        host = "db"
        ip   = "10.0.0.9"
      }
      dns_config {
        nameservers = ["10.0.0.54", "10.0.0.53"]
        search      = ["b.example", "a.example"]
        options     = ["timeout:1"]
      }
      secrets {
        secret_id   = docker_secret.key.id
        secret_name = docker_secret.key.name
        file_name   = "key"
      }
      configs {
        config_id   = docker_config.settings.id
        config_name = docker_config.settings.name
        file_name   = "/etc/settings"
        file_uid    = "7"
        file_gid    = "8"
        file_mode   = 256
      }
    }
    resources {
      limits {
        nano_cpus    = 1000000000
        memory_bytes = 67108864
      }
      reservation {
        nano_cpus    = 500000000
        memory_bytes = 16777216
        generic_resources {
          named_resources_spec    = ["gpu=first"]
          discrete_resources_spec = ["ssd=1"]
        }
      }
    }
    restart_policy {
      condition    = "on-failure"
      delay        = "1s"
      max_attempts = 3
      window       = "10s"
    }
    placement {
      constraints  = ["node.role == worker", "node.labels.disk==ssd"]
      prefs        = ["node.labels.zone"]
      max_replicas = 2
      platforms {
        architecture = "amd64"
        os           = "linux"
      }
    }
    force_update = 2
    runtime      = "container"
    networks_advanced {
      id      = docker_network.full.id
      aliases = ["www", "front"]
    }
    log_driver {
      name    = "json-file"
      options = { max-size = "1m" }
    }
  }
  mode {
    replicated { replicas = 2 }
  }
  update_config {
    parallelism       = 2
    delay             = "1s"
    failure_action    = "rollback"
    monitor           = "7s"
    max_failure_ratio = "0.1"
    order             = "start-first"
  }
  rollback_config {
    failure_action = "continue"
  }
  endpoint_spec {
    mode = "vip"
    ports {
      name           = "http"
      target_port    = 80
      published_port = 8090
    }
    ports {
      protocol       = "udp"
      target_port    = 53
      published_port = 5354
      publish_mode   = "host"
    }
  }
}

resource "docker_service" "host_port_first" {
  name = "tf-host-port-first"
  task_spec {
    container_spec { image = local.image }
  }
  endpoint_spec {
    ports {
      target_port    = 81
      published_port = 8092
      publish_mode   = "host"
    }
    ports {
      target_port    = 80
      published_port = 8091
    }
  }
}
