//! The process title, which `ps` shows. The directive `proc-title-template` sets it.

use std::path::Path;

use crate::base::process_title::ProcessTitle;
use crate::config::Config;
use crate::config::text::expand_template;

pub struct Title {
    /// `None` if `set-proc-title` is `no` or the system does not allow a change.
    process_title: Option<ProcessTitle>,
    program: String,
    file: String,
}

impl Title {
    /// Prepares changes of the process title, unless `set-proc-title` is `no`. `file` is the configuration file.
    ///
    /// # Safety
    /// No other thread may run.
    #[allow(unsafe_code)]
    pub unsafe fn new(config: &Config, file: Option<&Path>) -> Title {
        let program = std::env::args_os().next().unwrap_or_default().to_string_lossy().into_owned();
        let file = file.map_or_else(|| "-".to_owned(), |file| file.to_string_lossy().into_owned());
        // SAFETY: the caller ensures that no other thread runs.
        let init = || unsafe { ProcessTitle::init() };
        let process_title = config.set_proc_title.then(init).transpose();
        let process_title = process_title.inspect_err(|error| tracing::warn!("Can't set the process title: {error}"));
        Title { process_title: process_title.unwrap_or_default(), program, file }
    }

    /// Sets the title for this configuration.
    pub fn apply(&self, config: &Config) -> std::io::Result<()> {
        self.process_title.as_ref().zip(self.text(config)).map_or(Ok(()), |(title, text)| title.set(&text))
    }

    /// Sets the title only if its text changes, because this opens a file and can fail.
    pub fn update(&self, old: &Config, new: &Config) -> std::io::Result<()> {
        if self.text(old) == self.text(new) { Ok(()) } else { self.apply(new) }
    }

    fn text(&self, config: &Config) -> Option<String> {
        let port = config.any_port();
        let value = |name: &str| {
            Some(match name {
                "title" => self.program.clone(),
                "listen-addr" if port == 0 => format!("unixsocket:{}", config.unixsocket),
                "listen-addr" => format!("{}:{port}", config.bind.first().map_or("*", String::as_str)),
                "server-mode" if config.cluster_enabled => "[cluster]".to_owned(),
                "server-mode" => String::new(),
                "config-file" => self.file.clone(),
                "port" => config.port.to_string(),
                "tls-port" => config.tls_port.to_string(),
                "unixsocket" => config.unixsocket.to_string(),
                _ => return None,
            })
        };
        expand_template(&config.proc_title_template.to_string(), value)
    }
}
