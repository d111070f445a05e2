# The job of Sidekiq and, outside a worker, the producers. This text follows the recipe.

$stdout.sync = true
Sidekiq.logger.level = Logger::WARN
Sidekiq.logger.formatter = proc { |_level, time, _program, text| "PROBLEM #{time} #{text}\n" }
Sidekiq.error_handlers.replace([proc { |error| Sidekiq.logger.error(error.inspect) }]) # One record, not three.

def note(text) = File.write(ENV.fetch("APPLICATION_NOTES"), "#{text}\n", mode: "a")

class Job
  include Sidekiq::Worker

  def perform(job) = note("ran #{job}")
end

def add(job)
  Job.perform_async(job)
  note("added #{job}")
rescue StandardError => e
  Sidekiq.logger.error(e.inspect)
  sleep 0.5
  retry
end

def produce(producer)
  (0..).each do |number|
    break if File.exist?(ENV.fetch("APPLICATION_STOP"))

    add("#{producer}-#{number}")
    sleep 0.2
  end
  note("stopped #{producer}")
end

unless Sidekiq.server?
  2.times { |producer| Thread.new { produce(producer) } }
  sleep
end
