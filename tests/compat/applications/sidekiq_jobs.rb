# Jobs for `test_sidekiq.py`. With arguments, this program adds the jobs of these numbers, half of them with a delay.

require "sidekiq"

address = { url: ENV.fetch("APPLICATION_URL") }
Sidekiq.configure_server { |config| config.redis = address }
Sidekiq.configure_client { |config| config.redis = address }

class Job
  include Sidekiq::Worker

  def perform(number)
    File.open(ENV.fetch("APPLICATION_NOTES"), "a") { |notes| notes.write("#{number}\n") }
  end
end

unless ARGV.empty? || $PROGRAM_NAME != __FILE__
  (ARGV[0].to_i...ARGV[1].to_i).each { |number| number.even? ? Job.perform_async(number) : Job.perform_in(1, number) }
end
