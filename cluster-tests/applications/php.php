<?php
// PHP with phpredis. php.ini has the address of the store: session.save_handler and session.save_path.
if (stream_resolve_include_path('Predis/autoload.php')) {
    require_once 'Predis/autoload.php';
}
// store: begin
// store: end
parse_str(parse_url($_SERVER['REQUEST_URI'], PHP_URL_QUERY) ?? '', $query);
session_start();

switch (parse_url($_SERVER['REQUEST_URI'], PHP_URL_PATH)) {
    case '/login':
        if (!isset($query['keep_id'])) {
            session_regenerate_id(true);
        }
        $_SESSION['user_id'] = is_numeric($query['user']) ? (int) $query['user'] : $query['user'];
        exit('logged in');
    case '/logout':
        $_SESSION = [];
        session_destroy();
        exit('logged out');
    case '/slow':
        usleep($query['ms'] * 1000);
}
$_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1;
exit("visits={$_SESSION['visits']} user=" . ($_SESSION['user_id'] ?? ''));
