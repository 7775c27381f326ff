# The checks of ../gateway.rs with Ruby's pg, which sends and receives text.
require "pg"

def state_of(error) = error.result.error_field(PG::PG_DIAG_SQLSTATE)

conn = PG.connect
sent = [
  "t", -128, 65_535, -2**63, 2**64 - 1, 0.1, 1.0 / 3, "-1000.10", "é", "it's \\", "dark-blue",
  { value: "\x00\xff".b, format: 1 }, "1999-12-31", Time.new(2030, 1, 31, 8, 0, 0, "+05:30"),
  "67e55044-10b1-426f-9247-bb680e5fe0c8",
  '{"big_number":"18446744073709551615","price":"0.10","tags":["a"]}', nil
]
expected = sent.map { |value| value&.to_s }
expected[11] = '\x00ff'
expected[13] = "2030-01-31 02:30:00+00"
conn.prepare("echo", "CALL wire.echo(#{(1..17).map { |number| "$#{number}" }.join(",")})")
7.times do
  received = conn.exec_prepared("echo", sent).values.first
  raise "#{received} is not #{expected}" unless received == expected
end
puts "types ok"
puts "rows #{conn.exec_params("SELECT * FROM wire.lines($1, $2, 0)", ["a", 3]).ntuples}"

add = "CALL wire.add($1, $2)"
begin
  conn.exec_params(add, ["refused", -1])
rescue PG::RaiseException => error
  puts "error #{state_of(error)} #{error.result.error_field(PG::PG_DIAG_MESSAGE_DETAIL)}"
end

begin
  conn.transaction { conn.exec_params(add, ["refused", 1]) }
rescue PG::Error => error
  puts "block #{state_of(error)}"
end

once = ["CALL wire.add($1, $2, idempotency_key => $3)", ["cut-counter", 5, "key"]]
begin
  conn.exec_params(*once)
rescue PG::Error
  puts "cut failed"
end
conn.reset
puts "repeat #{conn.exec_params(*once).getvalue(0, 0)}"

conn.exec(%(LISTEN "wire.total('cut-counter')"))
conn.wait_for_notify(60) { |_channel, _sender, payload| puts "listen #{payload}" }

conn.enter_pipeline_mode
2.times { conn.send_query_params(add, ["refused", 1]) }
conn.pipeline_sync
puts "batch #{conn.get_result.error_field(PG::PG_DIAG_SQLSTATE)}"
