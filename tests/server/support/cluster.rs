//! Clusters of several nodes, for the tests of cluster mode.

use std::time::Duration;

use super::{Client, DataDirectory, Network, Program, Reply, Server, free_port, wait_until, wait_within};

/// Longer than the default node timeout.
pub const SILENT_TIMEOUT: Duration = Duration::from_secs(40);

pub struct Node {
    pub server: Server,
    pub directory: DataDirectory,
    bus_port: String,
    /// 0 unless the node is part of a group.
    pub standalone_port: u16,
    pub sentinel_port: u16,
    /// The program of the next start.
    pub program: Program,
    /// Further arguments of the server.
    pub arguments: Vec<String>,
}

impl Node {
    /// Starts a node that is in no cluster. See [`start_cluster`] for `kind`.
    pub fn start(kind: char, arguments: &[&str]) -> Node {
        let program = match kind {
            'c' | 'g' | 'w' => Program::Cairn,
            'o' => Program::OldCairn,
            'r' => Program::Redis,
            '8' => Program::Redis8,
            'v' => Program::Valkey,
            _ => panic!("no program has the letter {kind}"),
        };
        let [standalone_port, sentinel_port] = [(); 2].map(|()| if "gw".contains(kind) { free_port() } else { 0 });
        let own = match kind {
            'g' => format!("--standalone-port {standalone_port} --sentinel-port {sentinel_port}"),
            'w' => format!("--standalone-port {standalone_port} --sentinel-port {sentinel_port} --cluster-witness yes"),
            _ => String::new(),
        };
        let arguments: Vec<&str> = own.split_whitespace().chain(arguments.iter().copied()).collect();
        let (directory, bus_port) = (DataDirectory::new(), free_port().to_string());
        let server = Node::start_server(&directory, &bus_port, program, &arguments);
        let arguments = arguments.iter().map(|argument| argument.to_string()).collect();
        Node { server, directory, bus_port, standalone_port, sentinel_port, program, arguments }
    }

    fn start_server(directory: &DataDirectory, bus_port: &str, program: Program, arguments: &[&str]) -> Server {
        let arguments = [&["--cluster-enabled", "yes", "--cluster-port", bus_port], arguments].concat();
        Server::start_program_on(program, directory, &arguments)
    }

    /// Starts the node again after it has ended. It has another client port then.
    pub fn restart(&mut self) {
        let arguments: Vec<&str> = self.arguments.iter().map(String::as_str).collect();
        self.server = Node::start_server(&self.directory, &self.bus_port, self.program, &arguments);
    }

    pub fn run(&self, line: &str) -> Reply {
        self.server.client().run(line)
    }

    /// Connects to its `standalone-port`.
    pub fn standalone(&self) -> Client {
        Client::connect(("127.0.0.1", self.standalone_port)).expect("connect to standalone-port")
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.server.port())
    }

    pub fn id(&self) -> String {
        self.run("CLUSTER MYID").text().to_owned()
    }

    pub fn is_primary(&self) -> bool {
        self.run("ROLE").items()[0].text() == "master"
    }

    /// Returns the ids of the listed voters. Returns none during a change.
    pub fn voters(&self) -> Vec<String> {
        let reply = self.run("CLUSTER INFO");
        let list = reply.text().lines().find_map(|line| line.strip_prefix("cluster_voters:"));
        let list = list.filter(|list| *list != "primaries" && !reply.text().contains("cluster_next_voters"));
        list.into_iter().flat_map(|list| list.split('+')).map(str::to_owned).collect()
    }

    pub fn is_ok(&self) -> bool {
        // A node that loads its data may reply LOADING.
        let reply = self.run("CLUSTER INFO");
        !reply.is_error()
            && reply.text().contains("cluster_state:ok")
            && self.server.client().info("persistence", "loading") == "0"
    }
}

/// Starts a cluster. `kinds` has a letter for each node: `c` for Cairn, `o` for its old release, `r` for Redis 7, `8` for
/// Redis 8, `v` for Valkey, `g` for Cairn with the ports of a group, and `w` for such a node that is a witness. The first
/// `primaries` nodes are primaries, and the others their replicas, in turn.
pub fn start_cluster(kinds: &str, primaries: usize) -> Vec<Node> {
    start_cluster_with(kinds, primaries, &[])
}

/// Like [`start_cluster`], with further arguments for all servers.
pub fn start_cluster_with(kinds: &str, primaries: usize, arguments: &[&str]) -> Vec<Node> {
    form_cluster(kinds.chars().map(|kind| Node::start(kind, arguments)).collect(), primaries, "127.0.0.1")
}

/// Like [`start_cluster_with`], but the nodes use this network between them. Node N is its host N.
pub fn start_cluster_in(network: &Network, kinds: &str, primaries: usize, arguments: &[&str]) -> Vec<Node> {
    let start = |(at, kind)| {
        let host = network.address(at);
        let own = ["--bind", &host, "127.0.0.1", "--bind-source-addr", &host, "--protected-mode", "no"];
        Node::start(kind, &[&own, arguments].concat())
    };
    form_cluster(kinds.chars().enumerate().map(start).collect(), primaries, &network.address(0))
}

/// Makes a cluster of empty nodes. The first node has the IP address `first_host`.
fn form_cluster(nodes: Vec<Node>, primaries: usize, first_host: &str) -> Vec<Node> {
    for (at, node) in nodes.iter().enumerate() {
        node.run(&format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1));
        if at < primaries {
            let (first, end) = (16_384 * at / primaries, 16_384 * (at + 1) / primaries);
            assert_eq!(node.run(&format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1)), Reply::ok());
        }
        let (port, bus_port) = (nodes[0].server.port(), &nodes[0].bus_port);
        node.run(&format!("CLUSTER MEET {first_host} {port} {bus_port}"));
    }
    wait_until("all nodes know each other", || {
        nodes.iter().all(|node| {
            let text = node.run("CLUSTER NODES").text().to_owned();
            text.lines().count() == nodes.len() && !text.contains("handshake")
        })
    });
    let has_data = |node: &Node| !node.arguments.iter().any(|word| word == "--cluster-witness");
    for at in (primaries..nodes.len()).filter(|at| has_data(&nodes[*at])) {
        let primary = nodes[(at - primaries) % primaries].id();
        assert_eq!(nodes[at].run(&format!("CLUSTER REPLICATE {primary}")), Reply::ok());
    }
    wait_until("the cluster is ok", || nodes.iter().all(Node::is_ok));
    wait_within(SILENT_TIMEOUT, "all replicas are linked", || {
        let mut replicas = nodes[primaries..].iter().filter(|node| has_data(node));
        replicas.all(|node| node.run("INFO replication").text().contains("master_link_status:up"))
    });
    if primaries < 3 && nodes.len() >= 3 && nodes.iter().all(|node| node.program == Program::Cairn) {
        wait_until("the voters are chosen", || {
            nodes.iter().all(|node| node.voters().len() == (nodes.len().min(5) - 1) / 2 * 2 + 1)
        });
    }
    nodes
}

/// Sends a command to the node that serves its key. Returns `None` if there is none now.
pub fn run_on_owner(nodes: &[Node], line: &str) -> Option<Reply> {
    nodes.iter().find_map(|node| {
        let mut client = Client::connect(("127.0.0.1", node.server.port())).ok()?;
        let words: Vec<&str> = line.split(' ').collect();
        client.try_command(&words).filter(|reply| !reply.is_error())
    })
}
