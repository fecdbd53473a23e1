<?php
// PHP continues after a failed save, so a warning only changes the status.
ob_start();
set_error_handler(function (int $level, string $message): bool {
    http_response_code(500);
    return false;
}, E_WARNING);

function has_option(string $name): bool
{
    return in_array($name, explode(' ', getenv('OPTIONS')));
}

function run_steps(array $actions): void
{
    $actions['wait'] = fn ($gate) => file_get_contents(getenv('GATE_URL') . $gate);
    foreach ($_GET as $step => $argument) {
        $actions[$step]($argument);
    }
}
