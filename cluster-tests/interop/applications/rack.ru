# Rack with redis-rack, as Sinatra and Hanami use it. Its sessions are in the store at REDIS_URL.
require "rack/session/redis"

# store: begin
store = "#{ENV["REDIS_URL"]}/0/session"
# store: end
use Rack::Session::Redis, redis_server: store, expire_after: 86_400

show = lambda do |session|
  session["visits"] = session["visits"].to_i + 1
  "visits=#{session["visits"]} user=#{session["user_id"]}"
end

run(lambda do |env|
  request = Rack::Request.new(env)
  session = request.session
  headers = { "Content-Type" => "text/plain" }
  body =
    case request.path
    when "/login"
      session.options[:renew] = true
      session["user_id"] = Integer(request.params["user"], exception: false) || request.params["user"]
      "logged in"
    when "/logout"
      session.destroy
      "logged out"
    when "/new-id"
      session["visits"]
      sleep request.params["ms"].to_i / 1000.0
      session.options[:renew] = true
      "new id"
    when "/rename"
      session["visits"]
      sleep request.params["before"].to_i / 1000.0
      id = Rack::Session::SessionId.new(SecureRandom.hex(32))
      Redis.new(url: ENV["REDIS_URL"]).rename("session:#{session.id.private_id}", "session:#{id.private_id}")
      sleep request.params["after"].to_i / 1000.0
      session.options[:skip] = true
      Rack::Utils.set_cookie_header!(headers, "rack.session", value: id.public_id, path: "/", httponly: true)
      "new id"
    when "/slow"
      session["visits"]
      sleep request.params["ms"].to_i / 1000.0
      show.call(session)
    else
      show.call(session)
    end
  [200, headers, [body]]
end)
