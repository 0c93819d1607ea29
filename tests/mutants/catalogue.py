"""The safeguards of the replicated store, of the nodes' roles, of services, images, users, calls and agents, each
with a way to take it out and the tests that must notice. The order is that in which ``make mutants`` goes through
them.
"""

import of_advice
import of_agents
import of_api_parity
import of_backup_stores
import of_backups
import of_bad_objects_on_hosts
import of_bad_objects_on_leaders
import of_calls
import of_causes
import of_certificates
import of_client
import of_compose_keys
import of_compose_up
import of_confined_stacks
import of_copy_states
import of_daemon
import of_data_kinds
import of_data_path
import of_data_walks
import of_descriptors
import of_domain_options
import of_domain_status
import of_domains
import of_drbd
import of_drill_hosts
import of_drill_plans
import of_edits
import of_elections
import of_failover
import of_firewall
import of_first_claims
import of_forwarder
import of_histories
import of_identity
import of_image_updates
import of_image_volumes
import of_images
import of_isolated_networks
import of_large_backups
import of_limits
import of_liveness
import of_local_data
import of_log
import of_managers
import of_mounts
import of_names
import of_nat
import of_new_swarms
import of_operations
import of_orchestrator
import of_path_files
import of_ports
import of_project_images
import of_projects
import of_provision
import of_proxy_path
import of_proxy_process
import of_proxy_requests
import of_recovery_order
import of_releases
import of_remote
import of_replacements
import of_replication
import of_restores
import of_revocation
import of_routed
import of_saved_logs
import of_scheduler
import of_sidecars
import of_sizes
import of_standbys
import of_start_gate
import of_start_waits
import of_starting_peers
import of_status
import of_store
import of_stray_keys
import of_supervision
import of_support
import of_swarm_files
import of_takeover
import of_timeline
import of_transport_options
import of_trash
import of_undelete
import of_update_order
import of_updates
import of_users
import of_wireguard
import of_zones
from safeguard import Mutant

MUTANTS: tuple[Mutant, ...] = (
    *of_liveness.MUTANTS,
    *of_log.MUTANTS,
    *of_replication.MUTANTS,
    *of_elections.MUTANTS,
    *of_store.MUTANTS,
    *of_managers.MUTANTS,
    *of_daemon.MUTANTS,
    *of_data_kinds.MUTANTS,
    *of_data_path.MUTANTS,
    *of_transport_options.MUTANTS,
    *of_nat.MUTANTS,
    *of_new_swarms.MUTANTS,
    *of_forwarder.MUTANTS,
    *of_firewall.MUTANTS,
    *of_routed.MUTANTS,
    *of_proxy_path.MUTANTS,
    *of_ports.MUTANTS,
    *of_starting_peers.MUTANTS,
    *of_wireguard.MUTANTS,
    *of_zones.MUTANTS,
    *of_certificates.MUTANTS,
    *of_orchestrator.MUTANTS,
    *of_updates.MUTANTS,
    *of_scheduler.MUTANTS,
    *of_start_gate.MUTANTS,
    *of_first_claims.MUTANTS,
    *of_sidecars.MUTANTS,
    *of_sizes.MUTANTS,
    *of_trash.MUTANTS,
    *of_takeover.MUTANTS,
    *of_drbd.MUTANTS,
    *of_drill_plans.MUTANTS,
    *of_drill_hosts.MUTANTS,
    *of_image_updates.MUTANTS,
    *of_users.MUTANTS,
    *of_identity.MUTANTS,
    *of_histories.MUTANTS,
    *of_timeline.MUTANTS,
    *of_isolated_networks.MUTANTS,
    *of_confined_stacks.MUTANTS,
    *of_restores.MUTANTS,
    *of_revocation.MUTANTS,
    *of_images.MUTANTS,
    *of_operations.MUTANTS,
    *of_backup_stores.MUTANTS,
    *of_bad_objects_on_leaders.MUTANTS,
    *of_calls.MUTANTS,
    *of_causes.MUTANTS,
    *of_limits.MUTANTS,
    *of_agents.MUTANTS,
    *of_standbys.MUTANTS,
    *of_failover.MUTANTS,
    *of_backups.MUTANTS,
    *of_large_backups.MUTANTS,
    *of_replacements.MUTANTS,
    *of_releases.MUTANTS,
    *of_remote.MUTANTS,
    *of_provision.MUTANTS,
    *of_client.MUTANTS,
    *of_edits.MUTANTS,
    *of_mounts.MUTANTS,
    *of_image_volumes.MUTANTS,
    *of_data_walks.MUTANTS,
    *of_descriptors.MUTANTS,
    *of_path_files.MUTANTS,
    *of_projects.MUTANTS,
    *of_compose_keys.MUTANTS,
    *of_compose_up.MUTANTS,
    *of_domains.MUTANTS,
    *of_proxy_process.MUTANTS,
    *of_proxy_requests.MUTANTS,
    *of_recovery_order.MUTANTS,
    *of_saved_logs.MUTANTS,
    *of_project_images.MUTANTS,
    *of_start_waits.MUTANTS,
    *of_update_order.MUTANTS,
    *of_api_parity.MUTANTS,
    *of_undelete.MUTANTS,
    *of_stray_keys.MUTANTS,
    *of_advice.MUTANTS,
    *of_copy_states.MUTANTS,
    *of_local_data.MUTANTS,
    *of_domain_options.MUTANTS,
    *of_domain_status.MUTANTS,
    *of_support.MUTANTS,
    *of_swarm_files.MUTANTS,
    *of_status.MUTANTS,
    *of_bad_objects_on_hosts.MUTANTS,
    *of_supervision.MUTANTS,
    *of_names.MUTANTS,
)
