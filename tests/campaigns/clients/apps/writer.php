<?php
// Writes with phpredis or Predis. ../writers.py describes the environment, the input and the output.
// After an error it makes a new client, as the next request of a PHP application would.
require 'Predis/Autoloader.php';
Predis\Autoloader::register();

define('SCHEME', getenv('SSL_CERT_FILE') ? 'tls' : 'tcp');
define('SENTINELS', array_filter(explode(' ', getenv('SENTINELS'))));
define('PASSWORD', getenv('PASSWORD') ?: null);
define('SENTINEL_PASSWORD', getenv('SENTINEL_PASSWORD') ?: null);

function find_primary(): array
{
    $login = SENTINEL_PASSWORD ? [SENTINEL_PASSWORD] : [];
    foreach (SENTINELS as $host) {
        try {
            $sentinel = new RedisSentinel(SCHEME . "://$host", 26379, 0.5, null, 0, 0.5, ...$login);
            if ($address = $sentinel->getMasterAddrByName('mymaster')) {
                return $address;
            }
        } catch (RedisException $error) {
            error_log("$host: {$error->getMessage()}");
        }
    }
    throw new RedisException('no Sentinel names a primary');
}

function connect_phpredis(): Redis
{
    [$host, $port] = SENTINELS ? find_primary() : ['127.0.0.1', 6380];
    $timeout = SENTINELS ? 2 : 0;
    $client = new Redis();
    $client->connect(SCHEME . "://$host", $port, $timeout, null, 0, $timeout);
    if (PASSWORD) {
        $client->auth(PASSWORD);
    }
    return $client;
}

function connect_predis(): Predis\Client
{
    if (!SENTINELS) {
        return new Predis\Client(getenv('URL'));
    }
    // Predis 1 drops the password from a Sentinel's parameters, but not from a connection object.
    $shared = ['scheme' => SCHEME, 'timeout' => 1, 'read_write_timeout' => 1];
    $factory = new Predis\Connection\Factory();
    $sentinels = array_map(
        fn ($host) => $factory->create(['host' => $host, 'port' => 26379, 'password' => SENTINEL_PASSWORD] + $shared),
        SENTINELS,
    );
    return new Predis\Client(
        $sentinels,
        ['replication' => 'sentinel', 'service' => 'mymaster', 'parameters' => ['password' => PASSWORD] + $shared],
    );
}

$is_predis = getenv('CLIENT') === 'Predis';
echo $is_predis ? Predis\Client::VERSION : phpversion('redis'), "\n";
while (($line = fgets(STDIN)) !== false) {
    try {
        $client ??= $is_predis ? connect_predis() : connect_phpredis();
        if ($client->rpush(getenv('KEY'), trim($line)) === false) {
            throw new RedisException($client->getLastError() ?? 'no reply');
        }
        echo "ok\n";
    } catch (Exception $error) {
        $client = null;
        echo json_encode($error->getMessage()), "\n";
    }
}
