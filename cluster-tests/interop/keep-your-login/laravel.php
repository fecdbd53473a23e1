<?php
// Laravel with its Redis session driver. clients/suite/keep_your_login.py describes the routes and the accounts.
require '/usr/share/php/Illuminate/autoload.php';
require '/usr/share/php/GuzzleHttp/autoload.php';

use Illuminate\Auth\Events\Login;
use Illuminate\Auth\GenericUser;
use Illuminate\Contracts\Auth\Authenticatable;
use Illuminate\Contracts\Auth\UserProvider;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Http\Request;
use Illuminate\Http\Response;
use Illuminate\Support\Facades\{Auth, Event, Facade, Http, Route};
use Illuminate\Support\Str;

class Accounts implements UserProvider
{
    public function retrieveById($id)
    {
        return new GenericUser(['id' => (int) $id, 'org' => substr($id, 0, -1), 'role' => 'admin', 'remember_token' => null]);
    }
    public function retrieveByToken($id, $token) { return null; }
    public function updateRememberToken(Authenticatable $user, $token) {}
    public function retrieveByCredentials(array $credentials) { return $this->retrieveById($credentials['username']); }
    public function validateCredentials(Authenticatable $user, array $credentials) { return $credentials['password'] === 'password'; }
}

class Errors implements ExceptionHandler
{
    public function report(Throwable $error) { error_log($error->getMessage()); }
    public function shouldReport(Throwable $error) { return true; }
    public function render($request, Throwable $error) { return new Response($error->getMessage(), 500); }
    public function renderForConsole($output, Throwable $error) {}
}

$app = new Illuminate\Foundation\Application(__DIR__);
$app->instance('config', new Illuminate\Config\Repository([
    'app' => ['key' => str_repeat('k', 32), 'cipher' => 'AES-256-CBC'],
    'auth' => [
        'defaults' => ['guard' => 'web'],
        'guards' => ['web' => ['driver' => 'session', 'provider' => 'accounts']],
        'providers' => ['accounts' => ['driver' => 'accounts']],
    ],
    'cache' => ['stores' => ['redis' => ['driver' => 'redis']], 'prefix' => 'shop_cache'],
    'database' => ['redis' => ['options' => ['prefix' => 'shop_database_'], 'sessions' => ['url' => env('REDIS_URL')]]],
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
$app->instance('request', Request::capture());
$app->instance(ExceptionHandler::class, new Errors);
Facade::setFacadeApplication($app);
foreach (['Auth\Auth', 'Cache\Cache', 'Cookie\Cookie', 'Encryption\Encryption', 'Redis\Redis', 'Session\Session'] as $name) {
    $app->register("Illuminate\\{$name}ServiceProvider");
}
Auth::provider('accounts', fn () => new Accounts);
$app->boot();

Event::listen(fn (Login $login) => session(['curfew' => [
    'user_id' => (string) $login->user->id, 'login_id' => Str::random(32),
    'tags' => ["org:{$login->user->org}"], 'claims' => ['org' => $login->user->org, 'role' => $login->user->role],
]]));

function curfew(string $call, array $body): array {
    $http = Http::withToken(env('CURFEW_API_KEY'))->timeout(5)->withOptions(['verify' => env('CURFEW_CA_FILE', true)]);
    foreach (explode(',', env('CURFEW_URL')) as $node) {
        $response = rescue(fn () => $http->post("$node/v1/sessions/$call", $body));
        if ($response && !$response->serverError()) return $response->throw()->json();
    }
    abort(503);
}

function showJwt(): string|Response {
    if (!Auth::check()) return new Response('', 401);
    $prefix = config('database.redis.options.prefix') . session()->getHandler()->getCache()->getPrefix();
    $jwt = curfew('authenticate', ['session_token' => $prefix . session()->getId()])['session_jwt'];
    return $jwt;
}

function addFactor(string $method): void {
    session()->push('curfew.factors', ['method' => $method, 'at' => now()->toAtomString()]);
}

Route::middleware([
    Illuminate\Cookie\Middleware\EncryptCookies::class,
    Illuminate\Cookie\Middleware\AddQueuedCookiesToResponse::class,
    Illuminate\Session\Middleware\StartSession::class,
])->group(function () {
    Route::get('/jwt', fn () => showJwt());
    Route::post('/login', function (Request $request) {
        abort_unless(Auth::attempt($request->only('username', 'password')), 401);
        $request->session()->regenerate();
        addFactor('pwd');
    });
    Route::post('/logout', function (Request $request) {
        Auth::logout();
        $request->session()->invalidate();
    });
    Route::post('/switch', fn () => session([
        'curfew.tags' => ['org:' . request('org')],
        'curfew.claims' => ['org' => request('org'), 'role' => 'admin'],
        'curfew.max_age_seconds' => 3600,
    ]));
    Route::post('/second-factor', fn () => addFactor('otp'));
    Route::post('/impersonate', function () {
        $staff = session('curfew');
        Auth::loginUsingId(request('user'));
        $actor = ['user_id' => $staff['user_id'], 'reason' => 'ticket 42'];
        session(['curfew.login_id' => $staff['login_id'], 'curfew.actor' => $actor]);
    });
});
$members = ['tag' => 'org:' . request('org'), 'confirm' => 'everywhere'];
Route::post('/set-role', fn () => curfew('change', [...$members, 'user_id' => request('user'), 'claims' => ['role' => request('role')]]));
Route::post('/set-max-age', fn () => curfew('change', [...$members, 'max_age_seconds' => (int) request('seconds')]));
Route::post('/suspend', fn () => curfew('revoke', $members));
Route::dispatch($app['request'])->send();
