//! All limits of the system. Reaching a limit is an error that names it, unless its comment says otherwise.

/// Buckets of entity keys. This is part of the data format and can never change.
pub const BUCKETS: u16 = 1024;
/// Ranges of buckets. Large loads and joins are split by range. All ranges have the same number of buckets.
pub const BUCKET_RANGES: u16 = 16;

/// Bytes of a name.
pub const NAME_BYTES: usize = 63;
/// Join keys of one entity.
pub const KEY_COLUMNS: usize = 16;
/// Bytes of one encoded entity key.
pub const KEY_BYTES: usize = 4 * 1024;
/// Features of one view.
pub const FEATURES_PER_VIEW: usize = 4_096;
/// Copies of the events of one view, each by the key of another entity.
pub const EVENT_COPIES: usize = 4;
/// Buckets of one aggregate (`for_each`).
pub const AGGREGATE_BUCKETS: usize = 64;
/// Groups in one window of an aggregate with `by`.
pub const AGGREGATE_GROUPS: usize = 10_000;
/// Values of one `last_k`, `top_k` or `histogram`.
pub const LAST_VALUES: u32 = 256;
/// Features of one service.
pub const FEATURES_PER_SERVICE: usize = 16_384;
/// On-demand features of one service, and columns of requests for them.
pub const ON_DEMAND_FEATURES: usize = 256;
/// Elements of one list whose elements a service looks up as keys.
pub const LISTED_KEYS: usize = 10_000;
/// Words and operators of the expression of one on-demand feature, not counting numbers and texts. They limit how deeply it can be
/// nested, because it is computed on threads with small stacks.
pub const EXPRESSION_TERMS: usize = 256;
/// Bytes of the expression of one on-demand feature.
pub const EXPRESSION_BYTES: usize = 8 * 1024;
/// Nesting of one data type.
pub const TYPE_DEPTH: usize = 16;
/// Elements of a vector type.
pub const VECTOR_LENGTH: u32 = 65_536;
/// Bytes of one definition file.
pub const DEFINITION_BYTES: usize = 4 * 1024 * 1024;

/// Bytes of one row, keys and times included.
pub const ROW_BYTES: usize = 1024 * 1024;
/// Bytes of one column of a batch while foreign data is converted, for example when dictionaries are unpacked.
pub const INTAKE_COLUMN_BYTES: usize = 512 * 1024 * 1024;
/// Rows of one batch read from a foreign file.
pub const INTAKE_BATCH_ROWS: usize = 16_384;
/// Target size in bytes of one decoded batch of a foreign file.
pub const INTAKE_BATCH_BYTES: usize = 64 * 1024 * 1024;
/// Bytes of one message of a foreign Arrow IPC file.
pub const INTAKE_MESSAGE_BYTES: usize = 1024 * 1024 * 1024;
/// How many times larger than its file the rows of a foreign file may be in memory, if they take more than
/// [`INTAKE_LEAST_BYTES`]. Rows of thousands of features, almost all of them zero, come close to it.
pub const INTAKE_EXPANSION: usize = 4_096;
/// How many times larger than its compressed part the text of a file may be, if it has more than [`INTAKE_LEAST_BYTES`].
pub const INTAKE_TEXT_EXPANSION: usize = 512;
/// Bytes in memory that the rows of any foreign file may take.
pub const INTAKE_LEAST_BYTES: usize = 256 * 1024 * 1024;
/// Bytes of one line or record of a foreign text file: a row whose text is longer than its values.
pub const INTAKE_LINE_BYTES: usize = 8 * 1024 * 1024;
/// Bytes of text after which a batch of a text file is complete.
pub const INTAKE_TEXT_BYTES: usize = 16 * 1024 * 1024;
/// Nesting of a foreign Arrow type.
pub const INTAKE_TYPE_DEPTH: usize = 32;
/// Notices about one foreign file or message. Further ones are only counted.
pub const NOTICES: usize = 256;
/// Rows of one pushed batch.
pub const BATCH_ROWS: usize = 65_536;
/// Bytes of one command in the Raft log. This is more than [`MESSAGE_BYTES`], because rows can be larger in canonical
/// form than as text.
pub const COMMAND_BYTES: usize = 24 * 1024 * 1024;
/// Commands proposed and not yet applied.
pub const PROPOSALS_IN_FLIGHT: usize = 4_096;
/// Bytes of commands proposed and not yet applied.
pub const PROPOSAL_BYTES_IN_FLIGHT: usize = 96 * 1024 * 1024;
/// Reads that are not answered yet.
pub const READS_IN_FLIGHT: usize = 16_384;
/// Entries of one Raft message between peers.
pub const PEER_MESSAGE_ENTRIES: usize = 131_072;
/// Bytes of one Raft message between peers.
pub const PEER_MESSAGE_BYTES: usize = 2 * LOG_ENTRY_BYTES;
/// Bytes of queued frames from other peers. Further frames are dropped.
pub const PEER_FRAME_BYTES_QUEUED: usize = 256 * 1024 * 1024;

/// The largest step of the system clock, in microseconds, that is accepted without confirmation. It allows for
/// corrections after a virtual machine was paused, or after weeks without synchronization. If such a step was wrong,
/// commit times stay ahead by as much until the real time has caught up.
pub const CLOCK_STEP_US: i64 = 300_000_000;

/// Bytes of one entry of the Raft log: a command, its envelope, and some reserve.
pub const LOG_ENTRY_BYTES: usize = COMMAND_BYTES + 1024 * 1024;
/// Bytes of one append to the Raft log.
pub const LOG_BATCH_BYTES: usize = 256 * 1024 * 1024;
/// Default size in bytes at which the Raft log is truncated.
pub const LOG_BYTES: u64 = 256 * 1024 * 1024;
/// Bytes of a checkpoint that are copied from or to the key-value store at a time.
pub const CHECKPOINT_PIECE_BYTES: usize = 256 * 1024;
/// Bytes of one key of the ordered key-value store.
pub const KV_KEY_BYTES: usize = 6 * 1024;
/// Bytes of one value of the ordered key-value store.
pub const KV_VALUE_BYTES: usize = 64 * 1024 * 1024;
/// Bytes of the name of one tree of the ordered key-value store.
pub const KV_TREE_BYTES: usize = 255;

/// Rows of an open run after which it is sealed.
pub const OPEN_RUN_ROWS: usize = 262_144;
/// Bytes of an open run after which it is sealed.
pub const OPEN_RUN_BYTES: usize = 64 * 1024 * 1024;
/// Bytes of memory for all open and frozen runs. Above this, the largest open runs are sealed.
pub const OPEN_RUNS_BYTES: usize = 512 * 1024 * 1024;
/// Bytes of rows that a bulk load sorts in memory. Larger loads write several segments.
pub const SORT_BYTES: usize = 512 * 1024 * 1024;
/// Threads that sort and write the segments of one bulk load.
pub const LOAD_THREADS: usize = 4;
/// Threads of one bulk load that wait until segments are on the disk, while others sort and write. A segment can take several times as
/// long to become durable as to be written.
pub const LOAD_SYNCS: usize = 12;
/// Rows of one page of a segment. Pages are small, so that a point lookup decodes little.
pub const SEGMENT_PAGE_ROWS: usize = 2_048;
/// Rows of one row group of a segment.
pub const SEGMENT_ROW_GROUP_ROWS: usize = 131_072;
/// Bytes of one row group of a segment, for wide rows.
pub const SEGMENT_ROW_GROUP_BYTES: usize = 128 * 1024 * 1024;
/// Labels that are joined at a time. If their features are large, it is fewer.
pub const TRAINING_WINDOW_ROWS: usize = 1_048_576;
/// Bytes of the labels and features that are in memory while a window is joined.
pub const TRAINING_WINDOW_BYTES: usize = 256 * 1024 * 1024;
/// Bytes of values that are gathered, hashed and encoded at a time. A single value may be larger.
pub const TRAINING_BATCH_BYTES: usize = 32 * 1024 * 1024;
/// Targets of one training set. Each is a join of its own.
pub const TARGETS: usize = 16;
/// Rows of a test set on which a model is evaluated. Each takes about 50 bytes, and 4 for each of its slices.
pub const TEST_SET_ROWS: u64 = 10_000_000;
/// Groups that are ranked in one test set. Each takes about 100 bytes, however long its value is.
pub const TEST_SET_GROUPS: usize = 2_000_000;
/// Approvers of one promotion gate.
pub const APPROVERS: usize = 32;
/// Bytes of the request of a preview: its files of labels and its definitions.
pub const PREVIEW_BYTES: usize = 64 * 1024 * 1024;
/// Files of one distributed training set.
pub const PARTS: usize = 16_384;
/// Bytes of the request with the labels of one part of a training set.
pub const PART_LABEL_BYTES: usize = 64 * 1024 * 1024;
/// Bytes of one file of a distributed training set. A node has it in memory while it joins or verifies it.
pub const PART_BYTES: usize = 256 * 1024 * 1024;
/// Labels of a distributed training set that the store keeps for monitors.
pub const PARTS_SAMPLE_ROWS: usize = 100_000;
/// Bytes of the path or URL of a distributed training set.
pub const PARTS_LOCATION_BYTES: usize = 4 * 1024;
/// Threads that join, hash and write one training set. Also the parts of other nodes' training sets that a node joins at a time.
pub const TRAINING_THREADS: usize = 16;
/// Parts of other nodes' training sets that wait until a node joins them. Further ones are refused, and joined elsewhere.
pub const REMOTE_JOINS_WAITING: usize = 16;
/// Bytes of the labels that another node matches at a time. If there are more, they are matched where the training set is made.
pub const REMOTE_LABEL_BYTES: usize = 32 * 1024 * 1024;
/// Outputs of other nodes' tasks that a node keeps, so that it need not run them again.
pub const KEPT_OUTPUTS: usize = 4_096;
/// Bytes of all these outputs.
pub const KEPT_OUTPUTS_BYTES: usize = 256 * 1024 * 1024;
/// Bytes of one of them. A larger one is not kept.
pub const KEPT_OUTPUT_BYTES: usize = 32 * 1024 * 1024;
/// Rows of the entities that late rows belong to, when training sets are compared with them.
pub const RECALLED_ROWS: usize = 1_048_576;
/// Segments that are not full and cover the same buckets of a history. If there are more, some are compacted. Also the
/// maximum number of segments of one compaction.
pub const SEGMENTS_BEFORE_COMPACTION: usize = 8;
/// Rows of one compaction. Segments with more than half of this are full and never compacted again. A compaction keeps
/// the times and ordinals of all rows in memory: 32 bytes per row.
pub const COMPACTION_ROWS: u64 = 16_777_216;
/// Bytes of the key indexes of one compaction, which keeps all distinct keys in memory. This also keeps the number of
/// keys of a run below 2^32.
pub const COMPACTION_KEY_BYTES: u64 = 1024 * 1024 * 1024;
/// Bytes of the segments of one compaction. The output needs about the same space again.
pub const COMPACTION_BYTES: u64 = 8 * 1024 * 1024 * 1024;

/// Entities of one online lookup.
pub const LOOKUP_ENTITIES: usize = 10_000;
/// Bytes of the request of one online lookup. That many entities with the longest keys fit.
pub const LOOKUP_BYTES: usize = 64 * 1024 * 1024;
/// Entities of one request for a batch of features. Clients send longer lists in several requests.
pub const SCORED_ENTITIES: usize = 262_144;
/// Default size in bytes of the hot table, from which lookups are answered.
pub const CACHE_BYTES: usize = 256 * 1024 * 1024;
/// Rows of one key in the hot table: the current one, those that it replaced a moment ago, and the next ones that become
/// visible.
pub const CACHED_ROWS_PER_KEY: usize = 16;
/// Cached lookup plans of services.
pub const CACHED_PLANS: usize = 1_024;
/// Lookups of one connection that are ready to run at a time, or fewer if they take long. Others wait, so that they do not delay other
/// connections.
pub const LOOKUPS_AT_ONCE: usize = 8;
/// How long lookup latency may stay high, in microseconds, before some lookups are refused.
pub const LOOKUP_LATENCY_US: u64 = 10_000;
/// How long lookups that use much processor time may wait, in microseconds, while queues are kept short after an overload.
pub const LOOKUP_WAIT_US: u64 = 5_000;
/// Up to this many lookups in flight on one server are never refused, however long they wait.
pub const LOOKUPS_IN_FLIGHT: usize = 64;
/// Up to this many lookups in flight on one connection are never refused, however many there are on others.
pub const LOOKUPS_OF_CONNECTION: usize = 2;
/// Concurrent lookups that read segments. Others wait.
pub const LOOKUP_LOADS: usize = 16;
/// Keys that a lookup reads from segments at a time, or asks another node for.
pub const LOAD_KEYS: usize = 1_024;
/// Requests that lookups have in flight to other nodes. Others wait.
pub const LOOKUP_QUESTIONS: usize = 256;
/// Requests of one session that can be in flight, and replies that it remembers.
pub const SESSION_REQUESTS: usize = 64;
/// Sessions of a store, and idempotency keys. Above this, the least recently used one is evicted.
pub const SESSIONS: usize = 65_536;
/// Replies that all sessions remember together. Above this, the least recently used session is evicted.
pub const SESSION_REPLIES: usize = 1_048_576;
/// How long an idempotency key is remembered, unless its session is evicted before: a day.
pub const IDEMPOTENCY_US: i64 = 86_400_000_000;

/// Bytes of one upload chunk.
pub const CHUNK_BYTES: usize = 1024 * 1024;
/// Bytes of the rows of one pushed message.
pub const PUSH_BYTES: usize = 16 * 1024 * 1024;
/// Bytes of one gRPC message in either direction: rows and some overhead.
pub const MESSAGE_BYTES: usize = PUSH_BYTES + 64 * 1024;
/// Nodes that one trace returns. If there are more, it returns a cursor.
pub const TRACE_NODES: usize = 10_000;

/// Bytes of one ledger record, which must fit into a command.
pub const RECORD_BYTES: usize = 6 * 1024 * 1024;
/// Inputs of one ledger record.
pub const RECORD_EDGES: usize = 65_536;
/// Loads and seals that a training set lists directly. If there are more, it lists collections of this size, which can
/// be nested.
pub const COLLECTION_MEMBERS: usize = 64;
/// Bytes of a short text in a ledger record: the name of a column, parameter or metric, or a metric's value.
pub const RECORD_LABEL_BYTES: usize = 1_024;
/// Bytes of one sealed text: an owner, a path, a parameter, an event of another system.
pub const SEALED_TEXT_BYTES: usize = 2 * 1024 * 1024;
/// Bytes of sealed texts after which a new blob is started. An erasure rewrites one blob.
pub const TEXT_BLOB_BYTES: usize = 1024 * 1024;
/// Entity keys of one erasure of rows.
pub const ERASED_KEYS: usize = 65_536;
/// Edges that one trace returns. If there are more, it returns a cursor.
pub const TRACE_EDGES: usize = 100_000;
/// Ids that the error about an ambiguous id lists.
pub const AMBIGUOUS_IDS: usize = 8;
/// Related records, alias changes, and linked nodes that are shown with a node; the limit applies to each.
pub const SHOWN_RECORDS: usize = 1_000;
/// Bytes of related records, and of texts, that are shown with a node; the limit applies to each.
pub const SHOWN_BYTES: usize = 1024 * 1024;
/// Levels of a trace that are printed as a tree. Deeper ones are only counted.
pub const TRACE_TREE_DEPTH: usize = 64;
/// Nodes that a comparison visits in each of its two ancestries. Beyond them, the answer says that it is incomplete.
pub const DIFF_NODES: usize = 1_000_000;
/// Labels that a comparison of two ancestries reads. Each takes 16 bytes of memory.
pub const DIFF_LABELS: u64 = 5_000_000;

/// Records that one archive for an auditor can have.
pub const EVIDENCE_RECORDS: usize = 1_000_000;
/// Bytes of the records and texts that one archive for an auditor can have, and bytes after which its graph is cut. They are in memory
/// while it is made, and its page has the records in Base64.
pub const EVIDENCE_BYTES: usize = 256 * 1024 * 1024;

/// Values of one answer to a client of Feast. Each takes about 50 bytes, because the answer is JSON.
pub const FEAST_VALUES: usize = 1_048_576;
/// Bytes of one file that a client of MLflow stores on the server. Every node keeps it.
pub const ARTIFACT_BYTES: usize = 1024 * 1024 * 1024;

/// Uploads that arrive, wait to be used, or are in use. Two of the largest loads fit.
pub const UPLOADS: usize = 2 * LOAD_FILES;
/// Files of one bulk load.
pub const LOAD_FILES: usize = 4_096;
/// Segments kept open, if the process may open enough files (see [`open_segments`]).
pub const OPEN_SEGMENTS: usize = 4_096;
/// Segments kept open, even if the process may open only a few files.
pub const OPEN_SEGMENTS_MIN: usize = 16;
/// File descriptors reserved for logs, uploads, files being written, and segments that are opened temporarily.
pub const RESERVED_DESCRIPTORS: u64 = 256;

/// Bytes of one SQL statement.
pub const SQL_BYTES: usize = 1024 * 1024;
/// Words and operators of one SQL statement, not counting values. They limit how deeply it can be nested.
pub const SQL_TERMS: usize = 8_192;
/// Bytes of one text in an SQL statement, of one parameter, and of a text that an on-demand feature builds from short ones.
pub const SQL_TEXT_BYTES: usize = 32 * 1024;
/// Tables of one SQL statement. A query in its `WITH` clause counts wherever it is named.
pub const SQL_TABLES: usize = 64;
/// SQL queries of one project that run on a server at the same time. Others wait. All projects together get a quarter more.
pub const SQL_QUERIES: usize = 16;
/// Threads that compute for one SQL query.
pub const SQL_THREADS: usize = 16;
/// Bytes of memory that the operators of all SQL queries keep. If they need more, they write to the disk, or the query fails.
pub const SQL_MEMORY_BYTES: usize = 1024 * 1024 * 1024;
/// Bytes of the disk that all SQL queries use, or half of what is free if that is less.
pub const SQL_DISK_BYTES: u64 = 64 * 1024 * 1024 * 1024;

/// Callers that have access to one store.
pub const CALLERS: usize = 4_096;
/// Projects that the access of one caller can list. Access to all projects needs no list.
pub const CALLER_PROJECTS: usize = 1_024;
/// Bytes of the name of a caller.
pub const CALLER_NAME_BYTES: usize = 128;
/// Bytes of the name under which a user or group of an identity provider is granted access.
pub const SIGNED_IN_NAME_BYTES: usize = 1_024;
/// Services for which one caller can have the role `serve`.
pub const CALLER_SERVICES: usize = 1_024;
/// Days for which a governed project can keep its reads.
pub const KEPT_READS_DAYS: i64 = 36_500;

/// Connections of one server.
pub const CONNECTIONS: usize = 4_096;
/// Words of one RESP command: a key, all features of a service, and some reserve.
pub const RESP_WORDS: usize = FEATURES_PER_SERVICE + 8;
/// Bytes of one RESP command. That many features with the longest names take about half of it.
pub const RESP_COMMAND_BYTES: usize = 4 * 1024 * 1024;
/// Bytes of one RESP command of a client that has no access. It can only authenticate.
pub const RESP_STRANGER_BYTES: usize = 64 * 1024;
/// Bytes of the reply to one RESP command.
pub const RESP_REPLY_BYTES: usize = MESSAGE_BYTES;
/// Bytes of RESP replies of one connection after which they are sent before further commands are answered.
pub const RESP_UNSENT_BYTES: usize = 1024 * 1024;
/// RESP lookups of one connection that are answered together.
pub const RESP_LOOKUPS_TOGETHER: usize = 128;
/// Concurrent requests on one HTTP/2 connection.
pub const STREAMS_PER_CONNECTION: u32 = 128;
/// Bytes of one request that a client on the same machine sends before the server has read them: two upload chunks, so that one arrives
/// while the other is written.
pub const UNREAD_LOCAL_BYTES: u32 = 2 * 1024 * 1024;
/// The same for a client on another machine. A request can take as much memory for one message, too.
pub const UNREAD_REMOTE_BYTES: u32 = 16 * 1024 * 1024;
const _: () = {
    // The server extends the flow-control window when it has read a third of it.
    let bytes_in_flight = UNREAD_REMOTE_BYTES as usize * 2 / 3;
    assert!(bytes_in_flight * 10 >= 100_000_000, "a file arrives at 100 MB/s if the round trip takes 100 ms");
    assert!(UNREAD_REMOTE_BYTES as usize <= MESSAGE_BYTES);
};
/// Connections of one server above which new ones from other machines get the limit of local clients. With the remote limit, all
/// connections together could take 128 GB of memory.
pub const CONNECTIONS_FAR_AHEAD: usize = 128;
/// Bytes of one answer that a server sends before the client has read them. Remote downloads should be as fast as remote uploads.
pub const UNREAD_ANSWER_BYTES: u32 = UNREAD_REMOTE_BYTES;
/// Bytes of all answers on one HTTP/2 connection that a server sends before the client has read them: the most that HTTP/2 allows. If
/// unread answers blocked the others, a program that reads several in turn could wait forever.
pub const UNREAD_ANSWERS_BYTES: u32 = u32::MAX / 2;
const _: () = assert!(UNREAD_ANSWERS_BYTES / UNREAD_ANSWER_BYTES + 1 >= STREAMS_PER_CONNECTION);
/// Bytes of all answers that one node sends to another before that one has passed them on. A single answer can have
/// [`UNREAD_LOCAL_BYTES`], because nodes are close to each other. So a few dozen slow clients do not hold up the others.
pub const UNREAD_FORWARDED_BYTES: u32 = 64 * UNREAD_LOCAL_BYTES;
/// Bytes of one HTTP/2 frame. Each takes a few system calls on both sides.
pub const HTTP2_FRAME_BYTES: u32 = 128 * 1024;
/// Bytes of the headers of one request.
pub const HEADER_BYTES: u32 = 32 * 1024;
/// Requests of one server whose response has not begun.
pub const REQUESTS_IN_FLIGHT: usize = 2_048;
/// Responses of one server that are being sent, including streams.
pub const RESPONSES_IN_FLIGHT: usize = 8_192;
/// Concurrent loads, joins and verifications of one project. All projects together get a quarter more.
pub const HEAVY_REQUESTS: usize = 8;
/// Parts of training sets that one project streams concurrently. Each occupies a thread. All projects together get a quarter more.
pub const DATASET_STREAMS: usize = 64;
/// How long an unused upload is kept, in microseconds.
pub const UPLOAD_US: i64 = 3_600_000_000;
/// Bytes of unsealed rows of all views. Above this, pushes wait for sealing.
pub const UNSEALED_BYTES: usize = 1024 * 1024 * 1024;
/// The default number of nodes of a cluster that keep each large file.
pub const FILE_COPIES: usize = 3;
/// Nodes that keep each large file, at least.
pub const FILE_COPIES_MIN: usize = 2;
/// Bytes per second that a node reads to find damaged files. This takes less than one percent of a core.
pub const SCRUB_BYTES_PER_SECOND: u64 = 4 * 1024 * 1024;
/// Bytes of the disk that new data may not use. They are reserved for finishing work that has begun. This is more than
/// the largest command, which may be on its way to the log when the other space runs out.
pub const RESERVED_DISK_BYTES: u64 = 64 * 1024 * 1024;

/// Bytes of memory that the rows of a foreign file of this size may take: a few kilobytes can declare gigabytes.
pub const fn intake_bytes(file_bytes: u64) -> u64 {
    let expanded = file_bytes.saturating_mul(INTAKE_EXPANSION as u64);
    if expanded > INTAKE_LEAST_BYTES as u64 { expanded } else { INTAKE_LEAST_BYTES as u64 }
}

/// File descriptors of one open segment: its rows and its key index.
const DESCRIPTORS_PER_SEGMENT: u64 = 2;

/// The maximum number of connections for a limit of file descriptors: at most a quarter of them.
pub const fn connections(descriptors: u64) -> usize {
    at_most(descriptors / 4, CONNECTIONS as u64) as usize
}

/// Bytes of one request that a client on another machine sends before the server has read them. `connections` includes its own.
pub const fn unread_remote_bytes(connections: usize) -> u32 {
    if connections > CONNECTIONS_FAR_AHEAD { UNREAD_LOCAL_BYTES } else { UNREAD_REMOTE_BYTES }
}

/// The maximum number of open segments for a limit of file descriptors. They get what is left after connections and
/// [`RESERVED_DESCRIPTORS`], which use at most a quarter each.
pub const fn open_segments(descriptors: u64) -> usize {
    let reserved = at_most(descriptors / 4, RESERVED_DESCRIPTORS);
    let left = (descriptors - connections(descriptors) as u64 - reserved) / DESCRIPTORS_PER_SEGMENT;
    let most = at_most(left, OPEN_SEGMENTS as u64) as usize;
    if most < OPEN_SEGMENTS_MIN { OPEN_SEGMENTS_MIN } else { most }
}

const fn at_most(number: u64, most: u64) -> u64 {
    if number < most { number } else { most }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_and_open_segments_leave_descriptors_for_the_rest() {
        for (descriptors, expected) in [
            (0, (0, OPEN_SEGMENTS_MIN)),
            (256, (64, 64)),
            (1_024, (256, 256)),
            (4_096, (1_024, 1_408)),
            (20_000, (CONNECTIONS, OPEN_SEGMENTS)),
            (u64::MAX, (CONNECTIONS, OPEN_SEGMENTS)),
        ] {
            assert_eq!((connections(descriptors), open_segments(descriptors)), expected, "{descriptors}");
        }
    }

    #[test]
    fn not_all_distant_clients_can_send_far_ahead() {
        let all: u64 = (1..=CONNECTIONS).map(|open| u64::from(unread_remote_bytes(open))).sum();
        assert!(all < 10 * 1024 * 1024 * 1024, "{all}");
        assert_eq!(unread_remote_bytes(1), UNREAD_REMOTE_BYTES);
    }
}
