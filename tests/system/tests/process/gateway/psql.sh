# The checks of ../gateway.rs with psql, which sends literals.
set -eu

sql() { psql -XAtq -v VERBOSITY=verbose "$@" 2>&1; }
state() { sed -n 's/^ERROR: *\([0-9A-Z]*\):.*/\1/p'; }

values='t|-128|65535|-9223372036854775808|18446744073709551615|0.1|0.3333333333333333|-1000.10|é'
values+='|a \|dark-blue|\x00ff|1999-12-31|2030-01-31 08:00:00.123456+00'
values+='|67e55044-10b1-426f-9247-bb680e5fe0c8|{"big_number":"1","price":"0.10","tags":["a"]}'
[ "$(sql -c "CALL wire.echo('${values//|/\', \'}', NULL)")" = "$values|" ]
echo "types ok"
echo "rows $(sql -c "SELECT * FROM wire.lines('a', 3, 0)" | wc -l)"

error=$(sql -c "CALL wire.add('refused', -1)" || true)
echo "error $(state <<< "$error") $(sed -n 's/^DETAIL: *//p' <<< "$error")"
echo "block $(sql --single-transaction -c "CALL wire.add('refused', 1)" | state)"

once="CALL wire.add('cut-counter', 5, idempotency_key => 'key')"
sql -c "$once" > /dev/null || echo "cut failed"
echo "repeat $(sql -c "$once")"

# psql reports notifications after each statement.
{ echo "LISTEN \"wire.total('cut-counter')\";"; while echo "SELECT 1;"; do sleep 0.1; done; } \
  2> /dev/null | sql | sed -n '/payload/{s/.*payload "\(.*\)" received.*/listen \1/p;q}'
echo "batch $(sql -c "CALL wire.add('refused', 1); CALL wire.add('refused', 1)" | state)"
