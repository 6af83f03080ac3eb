//! What a server remembers about a connection. A [`Client`](super::Client) repeats it on a new connection.

#[derive(Default)]
pub(super) struct Session {
    /// SELECT and READONLY, each at most once.
    pub commands: Vec<Vec<Vec<u8>>>,
    /// True if the last command was ASKING, which applies only to the next command.
    pub is_asking: bool,
}

impl Session {
    /// Records a command and its outcome.
    pub fn note(&mut self, command: &[impl AsRef<[u8]>], has_succeeded: bool) {
        let name = command[0].as_ref();
        self.is_asking = has_succeeded && name == b"ASKING";
        if has_succeeded && matches!(name, b"SELECT" | b"READONLY") {
            self.commands.retain(|earlier| earlier[0] != name);
            self.commands.push(command.iter().map(|word| word.as_ref().to_vec()).collect());
        }
    }
}
