<?php
require __DIR__ . '/shared.php';
require '/usr/share/php/Illuminate/autoload.php';

use Illuminate\Auth\GenericUser;
use Illuminate\Contracts\Auth\Authenticatable;
use Illuminate\Contracts\Auth\UserProvider;
use Illuminate\Http\Request;

class Accounts implements UserProvider
{
    public function retrieveById($id) { return new GenericUser(['id' => $id, 'remember_token' => null]); }
    public function retrieveByToken($id, $token) { return null; }
    public function updateRememberToken(Authenticatable $user, $token) {}
    public function retrieveByCredentials(array $credentials) { return null; }
    public function validateCredentials(Authenticatable $user, array $credentials) { return false; }
}

$app = new Illuminate\Foundation\Application(__DIR__);
$app->instance('config', new Illuminate\Config\Repository([
    'auth' => [
        'defaults' => ['guard' => 'web'],
        'guards' => ['web' => ['driver' => 'session', 'provider' => 'accounts']],
        'providers' => ['accounts' => ['driver' => 'accounts']],
    ],
    'cache' => ['stores' => ['redis' => ['driver' => 'redis']], 'prefix' => 'shop_cache'],
    'database' => ['redis' => ['client' => 'phpredis', 'default' => ['url' => getenv('REDIS_URL')]]],
    'session' => [
        'driver' => 'redis',
        'lifetime' => 120,
        'cookie' => 'session',
        'lottery' => [2, 100],
        'path' => '/',
        'domain' => null,
        'secure' => false,
        'expire_on_close' => false,
    ],
]));
foreach (['Auth', 'Cache', 'Cookie', 'Redis', 'Session'] as $name) {
    $app->register("Illuminate\\$name\\{$name}ServiceProvider");
}
$app['auth']->provider('accounts', fn () => new Accounts);
$app->boot();

$app['router']->middleware(Illuminate\Session\Middleware\StartSession::class)->get('/', function (Request $request) use ($app) {
    [$session, $auth] = [$request->session(), $app['auth']];
    run_steps([
        'write' => fn () => $session->increment('visits'),
        'save' => fn () => $session->save(),
        'login' => function ($user) use ($session, $auth) {
            $auth->loginUsingId((int) $user);
            $session->regenerate();
            $session->put('org', $user);
        },
        'logout' => function () use ($session, $auth) {
            $auth->logout();
            $session->invalidate();
            $session->regenerateToken();
        },
        'renew' => fn () => $session->regenerate(true),
        'password' => function ($hash) use ($session, $auth) {
            $auth->check() and $auth->login($auth->user());
            $session->put('password_hash_web', $hash);
        },
    ]);
    return (string) $auth->id();
});
$request = Request::capture();
$app->instance('request', $request);
$app['router']->dispatch($request)->send();
