<?php
// tests/kit/src/redis/apps.rs describes the arguments and the output.
require __DIR__ . '/../../../target/tools/debian/usr/share/php/Predis/autoload.php';

[, $name, $key] = $argv;
$sentinels = array_map(fn ($port) => "tcp://127.0.0.1:$port?timeout=1", array_slice($argv, 3));
$primary = new Predis\Client($sentinels, ['replication' => 'sentinel', 'service' => $name]);
// Predis then reads the answer of SENTINEL SENTINELS by position.
$primary->getConnection()->setUpdateSentinels(true);
for ($number = 0;; $number++) {
    try {
        $primary->set("$key:$number", $number);
        $replicas = $primary->executeRaw(['WAIT', 1, 100]);
        // Predis may have repeated WAIT at a new primary.
        $outcome = is_int($replicas) && $replicas > 0 && $primary->exists("$key:$number") ? 'ok' : 'unreplicated';
    } catch (Predis\PredisException $error) {
        $outcome = get_class($error);
    }
    printf("%d %d %s\n", microtime(true) * 1000, $number, $outcome);
    usleep(10000);
}
