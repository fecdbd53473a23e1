<?php
require __DIR__ . '/shared.php';

['port' => $port, 'pass' => $password] = parse_url(getenv('REDIS_URL'));
$seeds = implode('&', array_map(fn ($port) => "seed[]=127.0.0.1:$port", explode(' ', getenv('REDIS_PORTS'))));
ini_set('session.save_handler', has_option('cluster') ? 'rediscluster' : 'redis');
ini_set('session.save_path', has_option('cluster')
    ? "$seeds&auth=$password&prefix=PHPREDIS_SESSION:"
    : "tcp://127.0.0.1:$port?auth=$password&persistent=" . (int) has_option('persistent'));
ini_set('session.use_strict_mode', has_option('strict'));
session_name('session');
session_start();

$renew = fn () => session_regenerate_id(!has_option('keeps-old-key'));
run_steps([
    'write' => function () {
        session_status() === PHP_SESSION_ACTIVE or session_start();
        $_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1;
    },
    'save' => fn () => session_write_close(),
    'login' => function ($user) use ($renew) {
        has_option('keeps-id') or $renew();
        $_SESSION['user_id'] = $_SESSION['org'] = $user;
    },
    'logout' => function () {
        unset($_SESSION['user_id'], $_SESSION['org']);
        has_option('keeps-key') or session_destroy();
    },
    'renew' => $renew,
    'password' => function ($hash) use ($renew) {
        $renew();
        $_SESSION['password_hash'] = $hash;
    },
]);
session_write_close();
echo $_SESSION['user_id'] ?? '';
