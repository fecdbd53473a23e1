<?php
require __DIR__ . '/shared.php';
foreach (['HttpFoundation', 'Cache', 'Security/Core'] as $component) {
    require "/usr/share/php/Symfony/Component/$component/autoload.php";
}

use Symfony\Component\HttpFoundation\Session\Session;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\SessionHandlerFactory;
use Symfony\Component\HttpFoundation\Session\Storage\NativeSessionStorage;
use Symfony\Component\Security\Core\Authentication\Token\UsernamePasswordToken;
use Symfony\Component\Security\Core\User\InMemoryUser;

$handler = SessionHandlerFactory::createHandler(getenv('REDIS_URL'));
// Symfony stores a timestamp, so with lazy writes the clock would decide whether a page saves.
$session = new Session(new NativeSessionStorage(['name' => 'session', 'lazy_write' => 0], $handler));
$session->start();

$user = fn () => unserialize($session->get('_security_main', 'N;'))?->getUserIdentifier();
run_steps([
    'write' => fn () => $session->set('visits', $session->get('visits', 0) + 1),
    'save' => fn () => $session->save(),
    'login' => function ($name) use ($session) {
        $session->migrate(true);
        $token = new UsernamePasswordToken(new InMemoryUser($name, null), 'main', ['ROLE_USER']);
        $session->set('_security_main', serialize($token));
        $session->set('org', $name);
    },
    'logout' => fn () => $session->invalidate(),
    'renew' => fn () => $session->migrate(true),
    'password' => function ($hash) use ($session) {
        $session->migrate(true);
        $session->set('password_hash', $hash);
    },
]);
echo $user();
$session->save();
