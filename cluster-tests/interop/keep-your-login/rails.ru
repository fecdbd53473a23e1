# Rails with Warden, as Devise uses it. clients/suite/keep_your_login.py describes the routes and the accounts.
require "action_controller/railtie"
require "net/http"
require "redis-actionpack"
require "warden"

Account = Struct.new(:id) do
  def org = id.to_s.chop
  def role = "admin"
end

class Shop < Rails::Application
  config.eager_load = false
  config.hosts.clear
  config.logger = Logger.new($stderr, level: :error)
  config.secret_key_base = "a secret of the application"
  config.session_store :redis_store, servers: ["#{ENV["REDIS_URL"]}/0/session"], expire_after: 86_400
  config.middleware.use Warden::Manager do |manager|
    manager.default_scope = :user
    manager.intercept_401 = false
    # Devise stores the key of the record, and a part of the password's hash.
    manager.serialize_into_session(:user) { |account| [[account.id], "$2a$12$saltsaltsaltsaltsaltsa"] }
    manager.serialize_from_session(:user) { |key| Account.new(key.first.first) }
  end
end

Warden::Manager.after_set_user(except: :fetch) do |user, warden|
  warden.raw_session[:curfew] = { user_id: user.id.to_s, login_id: SecureRandom.hex,
                                  tags: ["org:#{user.org}"], claims: { org: user.org, role: user.role } }
end

class PagesController < ActionController::Base
  def log_in
    request.env["warden"].set_user(Account.new(params[:username].to_i))
    head :ok
  end

  def log_out
    request.env["warden"].logout
    head :ok
  end

  def jwt
    request.env["warden"].user ? render(plain: service_jwt) : head(:unauthorized)
  end

  private

  def service_jwt
    body = { session_token: "session:#{session.id.private_id}" }.to_json
    headers = { "Authorization" => "Bearer #{ENV["CURFEW_API_KEY"]}", "Content-Type" => "application/json" }
    ENV["CURFEW_URL"].split(",").each do |node|
      reply = Timeout.timeout(3) { Net::HTTP.post(URI("#{node}/v1/sessions/authenticate"), body, headers) }
      return JSON.parse(reply.body).fetch("session_jwt") if reply.code.to_i < 500
    rescue SystemCallError, SocketError, IOError, Timeout::Error => error
      logger.warn(error)
    end
    raise "Curfew is unavailable"
  end
end

Shop.initialize!
Shop.routes.draw do
  post "login", to: "pages#log_in"
  post "logout", to: "pages#log_out"
  get "jwt", to: "pages#jwt"
end
run Shop
