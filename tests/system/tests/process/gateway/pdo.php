<?php
// The checks of ../gateway.rs with PHP's PDO, which prepares and deallocates every statement.

$connect = fn() => new PDO('pgsql:', options: [PDO::ATTR_ERRMODE => PDO::ERRMODE_EXCEPTION]);
$pdo = $connect();

function run(PDO $pdo, string $sql, array $values): array {
    $statement = $pdo->prepare($sql);
    $statement->execute($values);
    return $statement->fetchAll(PDO::FETCH_NUM);
}

$sent = [
    true, -128, 65535, PHP_INT_MIN, '18446744073709551615', '0.1', '0.3333333333333333', '-1000.10',
    'é', "it's \\", 'dark-blue', "\x00\xff", '1999-12-31', '2030-01-31 08:00:00.123456+00',
    '67e55044-10b1-426f-9247-bb680e5fe0c8',
    '{"big_number":"18446744073709551615","price":"0.10","tags":["a"]}', null,
];
for ($round = 0; $round < 7; $round++) {
    // With emulation, the driver quotes the values itself.
    $options = [PDO::ATTR_EMULATE_PREPARES => $round % 2 == 1];
    $echo = $pdo->prepare('CALL wire.echo(?' . str_repeat(',?', 16) . ')', $options);
    foreach ($sent as $index => $value) {
        $echo->bindValue($index + 1, $value, [0 => PDO::PARAM_BOOL, 11 => PDO::PARAM_LOB][$index] ?? PDO::PARAM_STR);
    }
    $echo->execute();
    $received = $echo->fetch(PDO::FETCH_NUM);
    $received[11] = stream_get_contents($received[11]);
    if ($received !== $sent) {
        throw new Exception(var_export($received, true));
    }
}
echo "types ok\n";
echo 'rows ', count(run($pdo, 'SELECT * FROM wire.lines(?, ?, 0)', ['a', 3])), "\n";

$add = 'CALL wire.add(?, ?)';
try {
    run($pdo, $add, ['refused', -1]);
} catch (PDOException $error) {
    preg_match('/^DETAIL: +(.*)\z/m', $error->errorInfo[2], $detail);
    echo "error {$error->getCode()} $detail[1]\n";
}

$pdo->beginTransaction();
try {
    run($pdo, $add, ['refused', 1]);
} catch (PDOException $error) {
    echo "block {$error->getCode()}\n";
}
$pdo->rollBack();

$once = 'CALL wire.add(?, ?, idempotency_key => ?)';
try {
    run($pdo, $once, ['cut-counter', 5, 'key']);
} catch (PDOException $error) {
    echo "cut failed\n";
}
$pdo = $connect();
echo 'repeat ', run($pdo, $once, ['cut-counter', 5, 'key'])[0][0], "\n";

run($pdo, 'LISTEN total AS SELECT * FROM wire.total(?)', ['cut-counter']);
echo 'listen ', $pdo->pgsqlGetNotify(PDO::FETCH_ASSOC, 60000)['payload'], "\n";
