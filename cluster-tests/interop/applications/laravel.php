<?php
// Laravel. `sessions` is a connection of its own in config/database.php, with the address of the store.
require '/usr/share/php/Illuminate/autoload.php';
if (stream_resolve_include_path('Predis/autoload.php')) {
    require_once 'Predis/autoload.php';
}

use Illuminate\Auth\GenericUser;
use Illuminate\Config\Repository;
use Illuminate\Contracts\Auth\Authenticatable;
use Illuminate\Contracts\Auth\UserProvider;
use Illuminate\Http\Request;
use Illuminate\Support\Str;

class Accounts implements UserProvider
{
    public function retrieveById($id) { return new GenericUser(['id' => $id, 'remember_token' => null]); }
    public function retrieveByToken($id, $token) { return null; }
    public function updateRememberToken(Authenticatable $user, $token) {}
    public function retrieveByCredentials(array $credentials) { return null; }
    public function validateCredentials(Authenticatable $user, array $credentials) { return false; }
}

$app = new Illuminate\Foundation\Application(__DIR__);
$app->instance('config', new Repository([
    'app' => ['key' => str_repeat('k', 32), 'cipher' => 'AES-256-CBC'],
    'auth' => [
        'defaults' => ['guard' => 'web'],
        'guards' => ['web' => ['driver' => 'session', 'provider' => 'accounts']],
        'providers' => ['accounts' => ['driver' => 'accounts']],
    ],
    'cache' => ['stores' => ['redis' => ['driver' => 'redis']], 'prefix' => 'shop_cache'],
    'database' => ['redis' => [
        'options' => ['prefix' => 'shop_database_'],
        // store: begin
        'client' => 'phpredis',
        'sessions' => ['url' => env('REDIS_URL')],
        // store: end
    ]],
    'session' => [
        'driver' => 'redis',
        'connection' => 'sessions',
        'lifetime' => 120,
        'cookie' => 'shop_session',
        'lottery' => [2, 100],
        'path' => '/',
        'domain' => null,
        'secure' => false,
        'expire_on_close' => false,
    ],
]));
foreach (['Auth\Auth', 'Cache\Cache', 'Cookie\Cookie', 'Encryption\Encryption', 'Redis\Redis', 'Session\Session'] as $name) {
    $app->register("Illuminate\\{$name}ServiceProvider");
}
$app['auth']->provider('accounts', fn () => new Accounts);
$app->boot();

$show = function (Request $request) use ($app) {
    $request->session()->increment('visits');
    return "visits={$request->session()->get('visits')} user={$app['auth']->id()}";
};
$router = $app['router'];
$router->middlewareGroup('web', [
    Illuminate\Cookie\Middleware\EncryptCookies::class,
    Illuminate\Cookie\Middleware\AddQueuedCookiesToResponse::class,
    Illuminate\Session\Middleware\StartSession::class,
]);
$router->middleware('web')->group(function () use ($router, $app, $show) {
    $router->get('/', $show);
    $router->get('/slow', function (Request $request) use ($show) {
        usleep($request->query('ms') * 1000);
        return $show($request);
    });
    $router->get('/login', function (Request $request) use ($app) {
        $user = $request->query('user');
        $app['auth']->loginUsingId(is_numeric($user) ? (int) $user : $user);
        return 'logged in';
    });
    $router->get('/logout', function (Request $request) use ($app) {
        $app['auth']->logout();
        $request->session()->invalidate();
        return 'logged out';
    });
    $router->get('/new-id', function (Request $request) {
        usleep($request->query('ms') * 1000);
        $request->session()->regenerate(true);
        return 'new id';
    });
    $router->get('/rename', function (Request $request) {
        usleep($request->query('before') * 1000);
        [$session, $id] = [$request->session(), Str::random(40)];
        $store = $session->getHandler()->getCache()->getStore();
        $store->connection()->rename($store->getPrefix() . $session->getId(), $store->getPrefix() . $id)
            or throw new RuntimeException('not renamed');
        usleep($request->query('after') * 1000);
        $session->setId($id);
        return 'new id';
    });
});
$request = Request::capture();
$app->instance('request', $request);
$router->dispatch($request)->send();
