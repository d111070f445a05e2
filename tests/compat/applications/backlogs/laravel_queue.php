<?php
// For `test_laravel.py`. `later` adds a delayed job. `pop` takes a job, and writes down its id.

require 'Illuminate/Bus/autoload.php';
require 'Illuminate/Queue/autoload.php';

use Illuminate\Bus\Queueable;
use Illuminate\Container\Container;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Queue\InteractsWithQueue;
use Illuminate\Queue\RedisQueue;
use Illuminate\Redis\RedisManager;

class SendReminder implements ShouldQueue
{
    use InteractsWithQueue, Queueable;

    public function __construct(public int $customer)
    {
    }
}

$container = new Container();
$address = ['url' => getenv('APPLICATION_URL'), 'read_timeout' => 900];
$queue = new RedisQueue(new RedisManager($container, 'phpredis', ['default' => $address]));
$queue->setContainer($container);

match ($argv[1]) {
    'later' => $queue->later(3600, new SendReminder(1)),
    'pop' => file_put_contents(getenv('APPLICATION_NOTES'), $queue->pop()->getJobId() . "\n", FILE_APPEND),
};
