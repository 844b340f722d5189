# Writes with redis-rb or Sidekiq. ../writers.py describes the environment, the input and the output.
# For Sidekiq, the program `sidekiq` loads this file, so that one process adds the jobs and runs them.
require "redis"

KEY = ENV["KEY"]
$stdout.sync = true

def password(name) = ENV[name].empty? ? nil : ENV[name]

def connection_options
  sentinels = ENV["SENTINELS"].split.map { |host| { host:, port: 26379, password: password("SENTINEL_PASSWORD") } }
  return { url: ENV["URL"] } if sentinels.empty?

  { url: ENV["URL"].sub("127.0.0.1:6380", "mymaster"), sentinels:, timeout: 1 }
end

def serve(version)
  puts version
  $stdin.each_line(chomp: true) do |number|
    yield number
    puts "ok"
  rescue StandardError => error
    puts "#{error.class}: #{error.message}".inspect
  end
end

if ENV["CLIENT"] == "Sidekiq"
  class Push
    include Sidekiq::Worker
    def perform(number)
      Sidekiq.redis { |redis| redis.rpush(KEY, number) }
    rescue Redis::BaseConnectionError # Sidekiq would drop the job, because it cannot store its retry either
      sleep 0.1
      retry
    end
  end

  Sidekiq.logger = Sidekiq::Logger.new($stderr)
  Sidekiq.configure_server do |config|
    config.redis = connection_options.except(:timeout) # a fetch that times out can drop its job
    config.on(:startup) do
      Thread.new { serve(Sidekiq::VERSION) { |number| Push.set(queue: KEY).perform_async(number) } }
    end
  end
else
  client = Redis.new(connection_options)
  serve(Redis::VERSION) { |number| client.rpush(KEY, number) }
end
