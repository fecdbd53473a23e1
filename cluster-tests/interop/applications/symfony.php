<?php
// Symfony's sessions and security token. The store is the service in sessions.yaml, or else at REDIS_URL.
require '/usr/share/php/Symfony/Component/HttpFoundation/autoload.php';
require '/usr/share/php/Symfony/Component/Cache/autoload.php';
require '/usr/share/php/Symfony/Component/Security/Core/autoload.php';
if (stream_resolve_include_path('Predis/autoload.php')) {
    require_once 'Predis/autoload.php';
}

use Symfony\Component\Config\FileLocator;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\Extension\Extension;
use Symfony\Component\DependencyInjection\Loader\YamlFileLoader;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\Session\Session;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\SessionHandlerFactory;
use Symfony\Component\HttpFoundation\Session\Storage\NativeSessionStorage;
use Symfony\Component\Security\Core\Authentication\Token\UsernamePasswordToken;
use Symfony\Component\Security\Core\User\InMemoryUser;

function handler(): SessionHandlerInterface
{
    if (!is_file(__DIR__ . '/sessions.yaml')) {
        return SessionHandlerFactory::createHandler(getenv('REDIS_URL'));
    }
    foreach (['Config', 'DependencyInjection', 'Yaml'] as $component) {
        require_once "/usr/share/php/Symfony/Component/$component/autoload.php";
    }
    $container = new ContainerBuilder();
    // What the FrameworkBundle does with `handler_id`.
    $container->registerExtension(new class extends Extension {
        public function getAlias(): string { return 'framework'; }
        public function load(array $configs, ContainerBuilder $container): void
        {
            $container->setAlias('session.handler', $configs[0]['session']['handler_id'])->setPublic(true);
        }
    });
    (new YamlFileLoader($container, new FileLocator(__DIR__)))->load('sessions.yaml');
    $container->compile(true);
    return $container->get('session.handler');
}

// Symfony's kernel saves the session before it sends the page.
function answer(Session $session, string $page): never
{
    $session->save();
    exit($page);
}

$request = Request::createFromGlobals();
$session = new Session(new NativeSessionStorage([], handler()));
$session->start();

switch ($request->getPathInfo()) {
    case '/login':
        $user = new InMemoryUser($request->query->get('user'), null, ['ROLE_USER']);
        $session->migrate(true);
        $session->set('_security_main', serialize(new UsernamePasswordToken($user, 'main', $user->getRoles())));
        answer($session, 'logged in');
    case '/logout':
        $session->invalidate();
        answer($session, 'logged out');
    case '/new-id':
        usleep($request->query->get('ms') * 1000);
        $session->migrate(true);
        answer($session, 'new id');
    case '/rename':
        usleep($request->query->get('before') * 1000);
        $address = parse_url(getenv('REDIS_URL'));
        $redis = new Redis();
        $redis->connect($address['host'], $address['port']);
        $redis->auth($address['pass']);
        [$old, $id] = [$session->getId(), bin2hex(random_bytes(16))];
        $session->save();
        $redis->rename("sf_s$old", "sf_s$id") or throw new RuntimeException('not renamed');
        usleep($request->query->get('after') * 1000);
        $session->setId($id);
        $session->start();
        answer($session, 'new id');
    case '/slow':
        usleep($request->query->get('ms') * 1000);
}
$session->set('visits', $session->get('visits', 0) + 1);
$token = unserialize($session->get('_security_main', 'N;'));
answer($session, "visits={$session->get('visits')} user={$token?->getUserIdentifier()}");
