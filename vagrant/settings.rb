require "fileutils"
require "json"

# The settings of the lab. Each comes from its variable, or else from the lab that exists, or else from DEFAULTS.
# The lab keeps its settings because a `vagrant up` in another shell must not start more machines than the first did.
class LabSettings
  # The name of the box that `make box` makes.
  OWN_BOX = "pyswarm-debian13"
  DEFAULTS = {
    "PYSWARM_BOX" => OWN_BOX,
    "PYSWARM_MANAGERS" => "3",
    "PYSWARM_WORKERS" => "2",
    "PYSWARM_MONITORING" => "on",
  }.freeze
  ON = %w[on true yes 1].freeze
  OFF = %w[off false no 0].freeze
  # VirtualBox's DHCP server has the address that ends in 100, and hands out those above it.
  DHCP_SERVER = 100
  WORKER_OFFSET = 20
  # The workers of a lab from before 0.9 are within the DHCP range. They stay there, as their swarm knows them so.
  FORMER_WORKER_OFFSET = 100

  # The state folder is where Vagrant keeps what it knows about the lab's machines.
  def initialize(state_folder)
    @state_folder = state_folder
    @file = File.join(state_folder, "pyswarm.json")
    offset = existing_machines.empty? ? WORKER_OFFSET : FORMER_WORKER_OFFSET
    @values = DEFAULTS.merge({ "worker_offset" => offset }, of_existing_lab, of_variables)
  end

  def managers
    machine_numbers("m", count("PYSWARM_MANAGERS", 1..9))
  end

  def workers
    most = worker_offset == FORMER_WORKER_OFFSET ? 99 : DHCP_SERVER - 1 - worker_offset
    machine_numbers("w", count("PYSWARM_WORKERS", 0..most))
  end

  # Returns what is added to a worker's number to give the last byte of its address.
  def worker_offset
    @values["worker_offset"]
  end

  def monitoring?
    value = @values["PYSWARM_MONITORING"].downcase
    abort "PYSWARM_MONITORING is #{value.inspect}: set it to on or off" unless (ON + OFF).include?(value)
    ON.include?(value)
  end

  # Returns the name, URL or path of the box for new machines.
  def box
    @values["PYSWARM_BOX"]
  end

  def own_box?
    box == OWN_BOX
  end

  def save
    FileUtils.mkdir_p(@state_folder)
    File.write("#{@file}.new", JSON.generate(@values))
    File.rename("#{@file}.new", @file)
  end

  private

  def of_variables
    values = ENV.to_h.slice(*DEFAULTS.keys).transform_values(&:strip)
    values.reject { |_name, value| value.empty? }
  end

  def of_existing_lab
    return {} if existing_machines.empty?
    return JSON.parse(File.read(@file)) if File.size?(@file)

    # A lab from before 0.8 has kept no settings, but Vagrant has noted the box of each machine.
    box_file = Dir.glob("machines/*/*/box_meta", base: @state_folder).first
    return {} unless box_file

    { "PYSWARM_BOX" => JSON.parse(File.read(File.join(@state_folder, box_file)))["name"] }
  end

  def existing_machines
    Dir.glob("machines/*/*/id", base: @state_folder).map { |path| path.split("/")[1] }
  end

  def count(variable, allowed)
    number = Integer(@values[variable], 10, exception: false)
    return number if allowed.include?(number)

    abort "#{variable} is #{@values[variable].inspect}: set it to a number from #{allowed.min} to #{allowed.max}"
  end

  # Returns the numbers up to the count, and those of further machines that exist. Vagrant could otherwise neither
  # halt nor destroy these machines.
  def machine_numbers(letter, count)
    existing = existing_machines.grep(/\A#{letter}\d+\z/).map { |name| name.delete_prefix(letter).to_i }
    ((1..count).to_a | existing).sort
  end
end
