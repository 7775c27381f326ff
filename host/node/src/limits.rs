//! Bounds that each node chooses for itself.
//!
//! Promises that a change of one changes no replicated decision. Leaves out the bounds that all
//! nodes share (`aspen_core::limits`).

use std::time::Duration;

/// Bytes of entries in one Raft message: with one more entry the message still fits a frame of 8
/// MiB.
pub const APPEND_BYTES_MAX: usize = 1 << 20;

/// Bytes of a pack of several entries. A larger entry is alone: its bytes cost more than its place in the log.
pub const PACK_BYTES_MAX: usize = 64 << 10;

/// Entries in one Raft message.
pub const APPEND_ENTRIES_MAX: u64 = 1024;

/// The time for which a leader waits for more entries before it tells a follower only what is committed. A client
/// that asks again as soon as it has its answer needs a millisecond or two.
pub const COMMIT_WAIT: Duration = Duration::from_millis(5);

/// The time that a follower may take to write entries: more than a disk stalls as a rule.
pub const APPEND_WAIT: Duration = Duration::from_secs(1);

/// One piece of a snapshot in transit.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

/// Bytes of a snapshot that a leader sends each second, so that its shards and those of the
/// receiver go on meanwhile: a gigabyte takes 16 seconds.
pub const SNAPSHOT_BYTES_PER_SECOND: u64 = 64 << 20;

/// The time for which a write waits for its outcome before the client is told to ask again: less
/// than a client waits for one answer, so that the client hears what is missing.
pub const WRITE_WAIT: Duration = Duration::from_secs(4);

/// The time for which a read waits for a majority to confirm the leader: as short for the same
/// reason.
pub const READ_WAIT: Duration = Duration::from_secs(4);

/// Bytes of change sets that a node reads for one page: some tens of milliseconds. A client that watches few of them gets
/// an empty page then, and asks for the next.
pub const CHANGES_READ_BYTES: usize = 4 << 20;

/// The interval at which a request that waits for changes looks whether its replica is still fresh.
pub const CHANGES_FRESH_EVERY: Duration = Duration::from_secs(2);

/// The time for which changes are left together after some that no client waited for.
pub const CHANGES_PAUSE: Duration = Duration::from_millis(5);

/// The same for each client that waits, after changes that one of them waited for.
pub const CHANGES_PAUSE_EACH: Duration = Duration::from_micros(1);

/// The interval at which a node asks the leaders of its replicas how fresh these are. A stale read
/// is answered without a majority if it bears this age and two heartbeats more.
pub const FRESH_EVERY: Duration = Duration::from_secs(1);

/// The age at which a node's copy of the access list is good for nobody. A node that is cut off serves no client of the
/// list from then on, and a permission that was taken away is gone on all nodes after this time: longer than the system
/// group is without a leader as a rule.
pub const ACCESS_AGE_MAX: Duration = Duration::from_secs(10);

/// The time that is added to [`ACCESS_AGE_MAX`] for clocks that do not run alike.
pub const ACCESS_AGE_MARGIN: Duration = Duration::from_secs(1);

/// The time for which a question about the node itself waits for the latest access list.
pub const ACCESS_TRY_WAIT: Duration = Duration::from_millis(500);

/// The time for which a node that is asked waits for requests which began with former permissions: connections of
/// such clients end at once.
pub const ACCESS_SETTLE_WAIT: Duration = Duration::from_secs(1);

/// The pause after refusals were written to the audit log: a flood of them makes two entries in this time.
pub const AUDIT_PAUSE: Duration = Duration::from_secs(1);

/// Different refusals of a kind that wait for the audit log. Further ones are only counted.
pub const AUDIT_WAITING_MAX: usize = 32;

/// Milliseconds in which the same change again is no new event: a change comes once for each shard, and for each attempt.
pub const AUDIT_REPEAT_MS: u64 = 60_000;

/// Keys whose conflicts a node counts: a key with more than one conflict in so many is surely among them.
pub const HOT_KEYS_MAX: usize = 64;

/// Events in one answer: below 1 MB.
pub const AUDIT_PAGE_EVENTS: usize = 1000;

/// The time for which a transaction across shards is tried before the client is told to ask again.
pub const ACROSS_WAIT: Duration = Duration::from_secs(4);

/// The time that a shard may take to vote.
pub const PREPARE_WAIT: Duration = Duration::from_secs(3);

/// The time for which a driver tries to let a shard do the decision; then the sweep does it.
pub const FINISH_WAIT: Duration = Duration::from_secs(5);

/// The time for which a request that meets a lock waits before the node asks for the decision about
/// the lock's transaction: longer than a transaction takes that runs undisturbed.
pub const LOCK_PATIENCE: Duration = Duration::from_millis(250);

/// The time for which a read or a write waits for transactions across shards that are in its way.
pub const LOCKED_WAIT: Duration = Duration::from_secs(4);

/// The time for which a node waits before it looks again for the leader of another shard.
pub const ASK_AGAIN: Duration = Duration::from_millis(50);

/// The time that one node may take to answer for another shard: then the next is asked, for the answer was lost or the
/// node is down.
pub const ASK_ONE_WAIT: Duration = Duration::from_secs(2);

/// A call that took longer is heavy, if it used more fuel than [`HEAVY_FUEL`]: a usual call takes a
/// hundredth of this.
pub const HEAVY_TIME: Duration = Duration::from_millis(1);

/// Fuel that takes less than [`HEAVY_TIME`] on a machine that does nothing else.
pub const HEAVY_FUEL: u64 = 1_000_000;

/// The rest after a heavy call, while there is other work: no other heavy call begins for this
/// times as long as the call took. So heavy functions get a fifth. With a third, three nodes of two
/// cores would spend half of a core each.
pub const HEAVY_REST: u32 = 4;

/// The longest of these pauses: the time of many heavy calls that were under way together is paid
/// back up to that, and heavy functions of others still get an answer within a client's patience.
pub const HEAVY_REST_MAX: Duration = Duration::from_secs(10);

/// The time for which a heavy call waits before the client is told to ask again: less than a client
/// waits for one answer.
pub const HEAVY_WAIT: Duration = Duration::from_secs(4);

/// Without other work for so long, more heavy calls may be under way at a time.
pub const ALONE_AFTER: Duration = Duration::from_secs(1);

/// The factor by which more heavy calls may then be under way, which keeps apply busy while one is
/// on its way through the log. Other work that comes then waits for them once.
pub const ALONE_PLACES: usize = 4;

/// Heavy calls that wait on a node.
pub const WAITING_MAX: usize = 1024;

/// Heavy calls of one caller that wait on a node.
pub const WAITING_OF_CALLER_MAX: usize = 256;

/// Principals whose use a node tells to monitors, which keep a series for each.
pub const CLIENTS_MEASURED_MAX: usize = 50;

/// Functions whose cost a node remembers; those called last. Some 300 bytes each.
pub const FUNCTIONS_KNOWN_MAX: usize = 1024;

/// Views of a shard that a node holds for consistent scans. Each keeps the writes that the shard
/// had buffered, 64 MiB at most and usually far less, and some 300 KiB for a connection.
pub const VIEWS_MAX: usize = 16;

/// A view that nobody read for so long is closed: its reader has gone.
pub const VIEW_IDLE_MAX: Duration = Duration::from_secs(60);

/// A view that was never read is closed sooner: the client may have opened another one meanwhile.
pub const VIEW_UNREAD_MAX: Duration = Duration::from_secs(10);

/// A view older than this is closed: the write-ahead log of the state's file grows with the writes
/// meanwhile. At 300,000 entries a second this age is enough to read 100 million.
pub const VIEW_AGE_MAX: Duration = Duration::from_secs(600);

/// The longest time for which nothing is applied while all shards pin a view: usually some
/// milliseconds. If that is not enough, the view is tried again. Looked at every [`RATE_EVERY`], so
/// it may be that much more.
pub const GATE_MAX: Duration = Duration::from_secs(1);

/// The time for which a shard coordinates no new transaction while a view is opened, should nobody
/// end the hold.
pub const HOLD_MAX: Duration = Duration::from_secs(3);

/// The time for which a view waits for transactions across shards that have begun.
pub const HOLD_PATIENCE: Duration = Duration::from_secs(1);

/// The time that a shard may take for a step towards a view.
pub const VIEW_STEP_WAIT: Duration = Duration::from_secs(2);

/// A shard is asked for a step after each of these, until it answers. The gates that are closed by then stay closed for
/// [`GATE_MAX`].
pub const VIEW_STEP_PAUSES: [Duration; 3] =
    [Duration::ZERO, Duration::from_millis(250), Duration::from_millis(500)];

/// The interval at which a leader looks for transactions across shards that were left behind. A
/// transaction that is found twice was left behind.
pub const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// The interval at which a leader looks for leases that are over and schedules that are due: so
/// late one may end, or run, besides the time that the entry takes.
pub const EXPIRY_CHECK: Duration = Duration::from_millis(100);

/// With more than 100 shards a leader looks less often, so that idle shards cost little: this for
/// each shard.
pub const EXPIRY_CHECK_SHARE: Duration = Duration::from_millis(1);

/// The time by which an administrator's knowledge of other shards may put a shard's time ahead of
/// the node's clock. It covers nodes that know different medians after a restart. It is also the
/// longest time for which a request waits for the shard's clock instead.
pub const CLIENT_AHEAD_MAX: Duration = Duration::from_secs(10);

/// The same for a tenant, which can end others' leases earlier by so much. More than clocks differ
/// under NTP, so that an honest request rarely waits.
pub const TENANT_AHEAD_MAX: Duration = Duration::from_millis(100);

/// The difference between a machine's clock and the median of the nodes' clocks that entries bear: leases and
/// schedules may be off by so much when another node leads. Clocks that are set by NTP differ by milliseconds.
pub const CLOCK_OFF_MAX: Duration = Duration::from_secs(1);

/// The interval at which a node compares its clock with those of the others. Meanwhile it counts the time by
/// itself, which errs by less than a millisecond.
pub const CLOCK_CHECK: Duration = Duration::from_secs(10);

/// The same while no majority has answered yet: several times before the first election can end.
pub const CLOCK_AGAIN: Duration = Duration::from_millis(100);

/// The time that another node may take to tell its clock: not more than until an election, should one node be
/// down. An answer is off by at most half of the time that it took.
pub const CLOCK_WAIT: Duration = Duration::from_millis(250);

/// The part by which time is slower while entries are ahead of the clocks: an hour is gone in 16 hours, and
/// leases last a sixteenth longer meanwhile.
pub const CLOCK_SLOWER: u64 = 16;

/// The shortest time without service that counts as a gap: less than until a leader that was killed is replaced.
pub const SERVICE_GAP_MIN: Duration = Duration::from_millis(500);

/// The time for which a leader waits for a majority before it ends a gap.
pub const RESUME_WAIT: Duration = Duration::from_secs(1);

/// The time that one piece of a snapshot may take.
pub const SNAPSHOT_CHUNK_WAIT: Duration = Duration::from_secs(10);

/// The time for which a stopping leader waits for another to take over.
pub const HANDOVER_WAIT: Duration = Duration::from_millis(1500);

/// The interval at which a node compares how many shards it leads with others: leads are uneven for
/// so long after a node came back, and a look costs microseconds.
pub const BALANCING_CHECK: Duration = Duration::from_secs(1);

/// The pause between two hand-overs of one node: 256 shards that one node leads are spread over
/// three in 40 s, and a client meets a shard without a leader seldom.
pub const BALANCING_NEXT: Duration = Duration::from_millis(200);

/// The pause after a hand-over that failed: longer than an election takes, which it may have
/// caused.
pub const BALANCING_REST: Duration = Duration::from_secs(10);

/// Entries that a replica may lack and still be given the lead: one message.
pub const BALANCING_LAG_MAX: u64 = APPEND_ENTRIES_MAX;

/// The interval at which a node compares its replicas with the placement map, while something
/// moves.
pub const PLACE_EVERY: Duration = Duration::from_millis(100);

/// The same while nothing does: a look at 256 shards costs some 100 us.
pub const PLACE_IDLE: Duration = Duration::from_secs(1);

/// Looks at the system group alone, after a look at everything that found nothing to do: a shard
/// that the node comes to lead later, with a change left undone, is found within so many
/// [`PLACE_IDLE`].
pub const PLACE_LOOKS: u32 = 10;

/// Shards of one leader that are copied to other nodes at a time: a copy reads a whole state.
pub const MOVES_AT_ONCE: usize = 4;

/// Entries that a replica may lack and still be counted as up to date when members change.
pub const CAUGHT_UP_LAG_MAX: u64 = 1000;

/// Voters of the system group: five bear two failures, and more would only slow it down. The other
/// nodes are its learners.
pub const SYSTEM_VOTERS_MAX: usize = 5;

/// The time that a change of the placement map may take: as long as an election with a lost
/// message.
pub const MAP_WAIT: Duration = Duration::from_secs(4);

/// The interval at which a program that waits for a new cluster looks again: a commit takes less.
pub const SERVED_AGAIN: Duration = Duration::from_millis(5);

/// The time that the first election of a shard may take before it is repeated: all shards of a new cluster elect at
/// once.
pub const FIRST_ELECTION_WAIT: Duration = Duration::from_secs(2);

/// The time that a new cluster may take until all its shards have leaders; then the node says that
/// it is ready all the same, and requests wait for the leaders.
pub const FOUNDING_WAIT: Duration = Duration::from_secs(10);

/// The time for which a node waits for a newer copy of the placement map before it asks or tries
/// again.
pub const MAP_AGAIN: Duration = Duration::from_millis(200);

/// The time that the other replicas of a shard may take longer than the leader to compile a
/// component that is uploaded. A replica that takes longer compiles when it applies the entry.
pub const COMPILE_AHEAD_WAIT: Duration = Duration::from_secs(3);

/// The time for which a replica waits for parts of an upload that the leader has applied.
pub const PARTS_WAIT: Duration = Duration::from_secs(2);

/// The interval at which a replica looks for these parts.
pub const PARTS_AGAIN: Duration = Duration::from_millis(20);

/// The time that another node may take to tell its placement map, its leads or its profiles.
pub const MAP_ASK_WAIT: Duration = Duration::from_secs(2);

/// Addresses at which a node that moved tells the members where it is, in one round: four for each of 16
/// members. The next round begins seconds later.
pub const ADDRESSES_TOLD_MAX: usize = 64;

/// The time that another process which runs as the same node may take to answer.
pub const PROBE_WAIT: Duration = Duration::from_secs(2);

/// The time for which a node that shall get a replica waits for the placement map that says so.
pub const HOST_WAIT: Duration = Duration::from_secs(2);

/// Entries between two snapshots; a pack counts as one.
pub const SNAPSHOT_EVERY: u64 = 100_000;

/// Entries or packs kept behind a snapshot, so that a node which was away for a moment needs no snapshot.
pub const LOG_KEEP: u64 = 20_000;

/// Bytes of the logs of all shards of a node together, besides half of the size of its states: the 8 shards
/// of a usual cluster then have what [`LOG_SINCE_PART`] and [`LOG_KEPT_PART`] allow, and half of it is left
/// for writes that come while snapshots are made.
pub const LOG_BYTES_MAX: u64 = 1 << 30;

/// A shard's log may have one of this many parts of [`LOG_BYTES_MAX`] since its last snapshot, 64 MiB: a
/// snapshot of a state of that size is made in about a second.
pub const LOG_SINCE_PART: u64 = 16;

/// A shard's log may have one of this many parts of [`LOG_BYTES_MAX`] behind its snapshot, 16 MiB: that is
/// less than the snapshot of most states, which a node that was away gets otherwise.
pub const LOG_KEPT_PART: u64 = 64;

/// A log may have one of this many parts of its state's size, if that is more, on each side of its snapshot:
/// so a large state is not copied for few writes.
pub const LOG_STATE_PART: u64 = 4;

/// The interval at which a node looks at the bytes of its logs: at 100 MB of writes a second they are 25 MB
/// longer than they may be.
pub const LOG_LOOK_EVERY: Duration = Duration::from_millis(250);

/// The interval at which the states of a node give room on the disk back. Each look writes what is applied
/// to the file, so that deleted rows do not wait there for more writes.
pub const TIDY_EVERY: Duration = Duration::from_secs(60);

/// The time for which a node that refused a stranger waits before it asks again who the members
/// are.
pub const LEARN_AGAIN: Duration = Duration::from_secs(1);

/// Heartbeats of all shards that a node leads, together, to one other node: one each 2 ms. Up to 75
/// shards each shard has seven a second. With more shards all of them together have 500 a second,
/// which is about two a second each with 256. A leader that is killed is then replaced after 2 to 3 s
/// instead of 0.6 to 1 s (`raft_config`), so that 256 idle shards cost little.
pub const HEARTBEAT_SHARE: Duration = Duration::from_millis(2);

/// Heartbeats after which a leader that nobody heard, or that heard nobody, no longer counts as one.
pub const LEADER_SILENCE_MAX: u32 = 5;

/// Shards of a node that are opened at the same time. Each takes a thread, and the memory that a
/// thread allocates stays apart from that of other threads: 256 idle shards opened all at once took
/// a tenth more memory.
pub const OPEN_AT_ONCE: usize = 4;

/// The time over which the rate of applied entries is measured.
pub const RATE_WINDOW: Duration = Duration::from_secs(5);

/// The interval at which the last applied entry of each replica is noted.
pub const RATE_EVERY: Duration = Duration::from_secs(1);

/// The interval at which a replica compares its digests with those of the other voters: a replica
/// that differs serves wrong data for about so long.
pub const DIGEST_CHECK: Duration = Duration::from_secs(1);

/// The time that another replica may take to tell its digests.
pub const DIGEST_WAIT: Duration = Duration::from_secs(2);

/// Digests asked for at once: the 65,536 that a replica keeps are searched in three rounds.
pub const DIGESTS_ASKED_MAX: usize = 64;

/// The time for which a replica without a state waits before it asks the next one for a snapshot.
pub const FETCH_AGAIN: Duration = Duration::from_secs(1);

/// The time for which a snapshot is made at full speed after another replica has asked for it: that replica asks all
/// other nodes before it asks again.
pub const SNAPSHOT_HURRY: Duration = Duration::from_secs(15);

/// The time for which a snapshot that another replica fetches is kept for its next piece, though a
/// newer one has replaced it: its file takes room on the disk.
pub const OUTGOING_KEEP: Duration = Duration::from_secs(30);

/// Prefixes with a budget. A node compares the keys of each request with all of them. One more is refused.
pub const BUDGETS_MAX: usize = 256;

/// The time for which a request waits for its budget before the client must ask again: well below
/// the time that a client waits for one answer.
pub const BUDGET_WAIT: Duration = Duration::from_secs(1);

/// A token bucket holds the units of this time. Fuel and response bytes are charged afterwards, so
/// this bounds the number of expensive requests that begin before the first one is charged.
pub const BUDGET_BURST: Duration = Duration::from_millis(100);

/// The least units per second for keep-alives and sessions: a client with a tiny budget must still
/// be able to open its sessions and to keep some leases.
pub const UPKEEP_UNITS_MIN: u32 = 100;

/// Bytes of large responses that a node holds for one tenant until they are sent.
pub const TENANT_RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Smaller responses do not count for that bound. Their number is bounded by the transport.
pub const LARGE_RESPONSE_BYTES: usize = 16 << 10;
