# Shows what Vagrant makes of the Vagrantfile in a folder, and runs the triggers of the first machine's `up`.
require "json"
require "vagrant"

environment = Vagrant::Environment.new(cwd: ARGV[0], ui_class: Vagrant::UI::Silent)
configs = environment.machine_names.to_h do |name|
  [name, environment.vagrantfile.machine_config(name, :virtualbox, nil, nil, false)[:config]]
end

# Stands for a first machine that does not exist yet. `cat` is the only command that it gets.
first = Struct.new(:provider_name, :id, :box).new(:virtualbox)
def first.communicate = self
def first.ready? = true

def first.sudo(command, **)
  yield(:stderr, "sudo: unable to resolve host m1\n")
  yield(:stdout, "content of #{command.delete_prefix("cat ")}\n")
end

triggers = configs[:m1].trigger
(triggers.before_triggers + triggers.after_triggers).each do |trigger|
  trigger.ruby_block.call(environment, first) if trigger.command == :up
end

puts JSON.generate(configs.transform_values { |config|
  provision = config.vm.provisioners.first.config
  options = config.vm.get_provider_config(:virtualbox).customizations.flatten
  {
    hostname: config.vm.hostname,
    address: config.vm.networks.filter_map { |kind, options| options[:ip] if kind == :private_network },
    provision: provision.inline,
    monitoring: provision.env["PYSWARM_MONITORING"],
    memory_mb: options[options.rindex("--memory") + 1].to_i,
    excluded: config.vm.synced_folders["/pyswarm"][:rsync__exclude].sort,
    box: config.vm.box,
    box_url: config.vm.box_url,
  }
})
