//! Why a server refuses writes, from its field `write_error` of INFO, and what the operator can do.

use super::client::Client;

pub struct WriteError {
    /// The error reply, which begins with its code.
    pub text: String,
}

impl WriteError {
    /// Returns `None` if the server accepts writes, or refuses them only because it is a replica. `info` is its reply
    /// to INFO. Redis and Valkey report only a failure of their log.
    pub fn of(info: &str) -> Option<WriteError> {
        let text = match Client::field(info, "write_error") {
            text if !text.is_empty() => text,
            _ if Client::field(info, "aof_last_write_status") == "err" => "MISCONF It cannot write to its disk.".into(),
            _ => return None,
        };
        Some(WriteError { text }).filter(|error| !matches!(error.code(), "none" | "READONLY"))
    }

    pub fn code(&self) -> &str {
        self.text.split(' ').next().unwrap_or_default()
    }

    pub fn is_about_damage(&self) -> bool {
        self.text.starts_with("MISCONF Slot ")
    }

    pub fn describe(&self, address: &str) -> String {
        format!("{address} refuses writes: {}", self.text)
    }

    pub fn remedy(&self) -> &'static str {
        match self.code() {
            "OOM" => "Raise maxmemory, delete keys, or choose a maxmemory-policy that can evict them.",
            "NOREPLICAS" => "Start or add replicas, or lower min-replicas-to-write.",
            "NOACKS" => "Start or add replicas, or lower replica-acks.",
            "MISCONF" if self.is_about_damage() => "See \"Repair damaged slots\" in docs/durability.md.",
            "MISCONF" => "Check its free disk space and its server log.",
            "LOADING" => "Wait until it has loaded its data.",
            "PAUSED" => "Wait for the end of the pause, or send it CLIENT UNPAUSE.",
            _ => "See its server log.",
        }
    }
}
