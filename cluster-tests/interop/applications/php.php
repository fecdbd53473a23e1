<?php
// PHP with phpredis. php.ini has the address of the store: session.save_handler and session.save_path.
if (stream_resolve_include_path('Predis/autoload.php')) {
    require_once 'Predis/autoload.php';
}
// store: begin
// store: end
parse_str(parse_url($_SERVER['REQUEST_URI'], PHP_URL_QUERY) ?? '', $query);
session_start();

// PHP would save after the page is sent, and only warn of a failure.
function answer(string $page): never
{
    set_error_handler(fn ($level, $message) => throw new ErrorException($message), E_WARNING);
    session_write_close();
    exit($page);
}

switch (parse_url($_SERVER['REQUEST_URI'], PHP_URL_PATH)) {
    case '/login':
        if (!isset($query['keep_id'])) {
            session_regenerate_id(true);
        }
        $_SESSION['user_id'] = is_numeric($query['user']) ? (int) $query['user'] : $query['user'];
        answer('logged in');
    case '/logout':
        $_SESSION = [];
        session_destroy();
        exit('logged out');
    case '/new-id':
        usleep($query['ms'] * 1000);
        session_regenerate_id(true);
        answer('new id');
    case '/rename':
        usleep($query['before'] * 1000);
        $address = parse_url(getenv('REDIS_URL'));
        $redis = new Redis();
        $redis->connect($address['host'], $address['port']);
        $redis->auth($address['pass']);
        [$old, $id] = [session_id(), bin2hex(random_bytes(16))];
        session_write_close();
        $redis->rename("PHPREDIS_SESSION:$old", "PHPREDIS_SESSION:$id") or throw new RuntimeException('not renamed');
        usleep($query['after'] * 1000);
        session_id($id);
        session_start();
        answer('new id');
    case '/slow':
        usleep($query['ms'] * 1000);
}
$_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1;
answer("visits={$_SESSION['visits']} user=" . ($_SESSION['user_id'] ?? ''));
