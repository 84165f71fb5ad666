// The questions of the page, each with its fields and its answer. `server/ctl/src/console/question.rs` is the other
// side.
//
// Keys, names and excerpts are escaped as in Go. Times are milliseconds since 1970. Ids are hexadecimal.

interface Questions {
  settings: [{}, Settings];
  cluster: [{}, Cluster];
  counters: [{}, Counters[]];
  usage: [{ prefix: string }, { tables: { header: string[]; rows: string[][] }[]; notes: string[] }];
  folder: [{ prefix: string; start: string }, Folder];
  key: [{ key: string; revision: number }, { found: KeyValue | null } & StampsNote];
  history: [{ key: string; until: number }, KeyHistory];
  revisions: [{ prefix: string; from: string; to: string }, { from: number; to: number }];
  difference: [{ span: Span; wanted: number }, Difference];
  leases: [{ offset: number }, { count: number; page_size: number; leases: Lease[] } & LockSearch];
  locks: [{ after: string }, LockSearch];
  lock: [{ name: string }, { count: number; queue: QueueEntry[]; times: number[] }];
  expiries: [{}, { count: number; gaps: string[]; expiries: { at: number; lease: string; keys: string }[] }];
  why_lease: [{ id: string }, Explanation];
  why_key: [{ key: string }, Explanation];
  incidents: [{ since: string; before: number | null }, Timeline];
  users: [{}, Users];
  /** The roles that grant each right. */
  rights: [{ user: string; key: string }, { is_enabled: boolean; read: string[]; write: string[] }];
  lab: [{}, { members: LabMember[] }];
  fault: [{ words: string }, { done: string }];
  put: [{ key: string; value: string; mod_revision: number; digest?: string }, { succeeded: boolean }];
  delete: [{ key: string; mod_revision: number; digest?: string; with_lease: boolean }, { succeeded: boolean }];
  restore_preview: [{ span: Span }, Preview];
  restore: [{ span: Span; digests: string[]; with_leases: boolean; in_parts: boolean }, Restored];
}

type Settings = { may_write: boolean; is_lab: boolean; user: string | null };

type Cluster = {
  id: string;
  leader: string | null;
  revision: number;
  members: Member[];
  problems: string[];
  unchecked: string[];
  etcd_move: string[] | null;
};
type Member = { id: string; name: string; role: string; report: MemberReport | null };
type MemberReport = {
  endpoint: string;
  is_holdfast: boolean;
  version: string;
  term: number;
  lag: number;
  used_bytes: number;
  /** 0: the member does not report it. */
  quota_bytes: number;
};
type Counter = "seconds" | "requests" | "timed_requests" | "request_seconds" | "flushes" | "flush_seconds";
type Counters = { name: string } & Record<Counter, number | null>;
type LabMember = { name: string; state: string; disk: string };

/** Only a folder has a `key_count`. */
type FolderEntry = { path: string; key_count: number | null };
type Folder = { entries: FolderEntry[]; next: string | null };
type KeyValue = {
  /** In base64. */
  value: string;
  create_revision: number;
  mod_revision: number;
  stamp: Stamp | null;
  version: number;
  lease: string | null;
  /** The name of the lock or election in whose queue the key stands. */
  lock: string | null;
  /** A write passes this back, so that it cannot change a key of another cluster. */
  digest: string;
  kubernetes: [string, string][] | null;
};
/** When a change was made, and by whom. If `at` is missing, `lack` is the reason. Only Holdfast has stamps. */
type Stamp = { at: number | null; lack: string | null; author: string | null };
/** Why no stamp of an answer has an author. */
type StampsNote = { stamps_note: string | null };
/** A deletion has no `excerpt`. */
type Change = { key: string; revision: number; excerpt: string | null };
/** A line in the response to `watch`. The newest change comes first. */
type WatchUpdate = { revision: number; count: number; changes: Change[]; is_compacted: boolean };

type KeyHistory = StampsNote & {
  changes: Change[];
  times: number[];
  stamps: (Stamp | null)[];
  compact_revision: number;
  has_more: boolean;
};
type Span = { prefix: string; start: string; from: number; to: number };
type Changed = { key: string; before: string | null; after: string | null; stamp: Stamp | null };
type Difference = StampsNote & {
  rows: Changed[];
  created: number;
  changed: number;
  deleted: number;
  digest: string;
  next: string | null;
};
type Kept = { key: string; why: string };
type Writes = { deletes: number; changes: number; creates: number; bytes: number };
/** The `kept` keys stay in any case, and the `leased` ones unless the user asks. The lists have only the first. */
type Preview = {
  plain: Writes;
  with_leases: Writes;
  bytes_max: number;
  kept: Kept[];
  kept_count: number;
  leased: Kept[];
  leased_count: number;
  lock_count: number;
  next: string | null;
};
/** Only a single transaction has a `revision`. */
type Restored = { restored: number; kept: Kept[]; kept_count: number; revision: number | null; next: string | null };

/** Without a `key_count`, the user may not see the keys. */
type Lease = { id: string; ttl: number; granted_ttl: number; key_count: number | null; keys: string[] };
/** `hidden_count`: the searched leases whose keys the user may not see. */
type LockSearch = { locks: string[]; hidden_count: number; unsearched_count: number; last_searched: string | null };
type QueueEntry = { lease: string; excerpt: string; revision: number };

type Timeline = { leader: Explanation; count: number; gaps: string[]; entries: Entry[] };
type Entry = { at: number; text: string; lease: string | null };
type Explanation = {
  at: number | null;
  text: string;
  remedy: string | null;
  gaps: string[];
  evidence: [number, string][];
  /** SVG in base64. */
  image: string | null;
};

type Role = { name: string; count: number; permissions: { right: string; scope: string; keys: string[] }[] };
type Users = {
  is_enabled: boolean;
  users: { name: string; roles: string[] }[];
  roles: Role[];
  user_count: number;
  role_count: number;
};
