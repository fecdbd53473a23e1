# Rails with Warden, as Devise uses it. Its sessions are in the store at REDIS_URL.
require "action_controller/railtie"
require "redis-actionpack"
require "warden"

Account = Struct.new(:id)

class Shop < Rails::Application
  config.eager_load = false
  config.hosts.clear
  config.logger = Logger.new(File::NULL)
  config.secret_key_base = "a secret of the application"
  # store: begin
  store = "#{ENV["REDIS_URL"]}/0/session"
  # store: end
  config.session_store :redis_store, servers: [store], expire_after: 86_400
  config.middleware.use Warden::Manager do |manager|
    manager.default_scope = :user
    # Devise stores the key of the record, and a part of the password's hash.
    manager.serialize_into_session(:user) { |account| [[account.id], "$2a$12$saltsaltsaltsaltsaltsa"] }
    manager.serialize_from_session(:user) { |key| Account.new(key.first.first) }
  end
end

class PagesController < ActionController::Base
  def show
    session[:visits] = session[:visits].to_i + 1
    render plain: "visits=#{session[:visits]} user=#{request.env["warden"].user&.id}"
  end

  def slow
    session[:visits]
    sleep params[:ms].to_i / 1000.0
    show
  end

  def log_in
    user = Integer(params[:user], exception: false) || params[:user]
    request.env["warden"].set_user(Account.new(user))
    render plain: "logged in"
  end

  def log_out
    request.env["warden"].logout
    reset_session
    render plain: "logged out"
  end

  def new_id
    session[:visits]
    sleep params[:ms].to_i / 1000.0
    request.session_options[:renew] = true
    render plain: "new id"
  end

  def rename
    session[:visits]
    sleep params[:before].to_i / 1000.0
    id = Rack::Session::SessionId.new(SecureRandom.hex(16))
    Redis.new(url: ENV["REDIS_URL"]).rename("session:#{session.id.private_id}", "session:#{id.private_id}")
    sleep params[:after].to_i / 1000.0
    request.session_options[:id] = id
    render plain: "new id"
  end
end

Shop.initialize!
Shop.routes.draw do
  root "pages#show"
  get "slow", to: "pages#slow"
  get "login", to: "pages#log_in"
  get "logout", to: "pages#log_out"
  get "new-id", to: "pages#new_id"
  get "rename", to: "pages#rename"
end
run Shop
