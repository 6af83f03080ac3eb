// The requests of src/web/api/, with their inputs and outputs.

interface Move {
  target: string;
  slots: string;
  state: string;
  sentKeys: number;
  totalKeys: number;
}

interface Figures {
  info: Record<string, string>;
  keys: number;
  /** The number of calls up to each of `boundsUs`, and then the number of all calls. */
  latency: number[];
  moves: Move[];
  /** Null if the node accepts writes, or refuses them only because it is a replica. */
  writeProblem: (Problem & { code: string }) | null;
}

/** A node has either `figures` or an `error`. */
interface Member {
  id: string;
  address: string;
  role: "primary" | "replica" | "silent" | "failed" | "joining";
  primary?: string | null;
  slots: [number, number][];
  figures?: Figures;
  error?: string;
}

interface Overview {
  state: "ok" | "fail" | "standalone";
  address: string;
  boundsUs: number[];
  nodes: Member[];
}

interface Problem {
  what: string;
  remedy: string;
}

interface Plan {
  shards: { id: string; address: string; now: number; after: number }[];
  moves: { source: string; target: string; batches: number[][] }[];
  oversized: number[];
}

interface Requests {
  overview: [object, Overview];
  check: [object, { problems: Problem[] }];
  slots: [{ by: string }, { sizes: (number | null)[]; errors: string[] }];
  plan: [{ by: string }, Plan];
  move: [{ source: string; target: string; slots: number[] }, null];
  failover: [{ node: string }, null];
  slow: [{ node: string }, { time: number; us: number; command: string; client: string }[]];
  clients: [{ node: string }, { count: number; rows: Record<string, string>[] }];
  "hot-keys": [{ node: string }, { key: string; us: number }[]];
  "large-keys": [
    { node: string; db: string; cursor: string; isClusterReplica: boolean },
    { cursor: string; measured: number; rows: { key: string; bytes: number }[] },
  ];
}
