//! Reads the files of TLS again every `tls-auto-reload-interval` seconds, if they have changed.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::config::Config;
use crate::engine::Engine;
use crate::tls::TlsContext;

/// Runs on the main thread until the process ends.
pub async fn run(engine: Arc<Engine>) {
    let (mut loaded, mut waited_seconds) = (file_versions(&engine.config.load()), 0);
    loop {
        let change = engine.config.next_change();
        if engine.config.load().tls_auto_reload_interval == 0 {
            change.await;
            continue;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let interval = engine.config.load().tls_auto_reload_interval;
        waited_seconds = if interval == 0 { 0 } else { (waited_seconds + 1) % interval };
        if interval == 0 || waited_seconds > 0 {
            continue;
        }
        engine.config.hold(|config| {
            let found = file_versions(config);
            match (found != loaded).then(|| TlsContext::load(config)) {
                Some(Ok(context)) => {
                    engine.tls.replace(context);
                    loaded = found;
                    tracing::info!("The files of TLS have changed, and were loaded again.");
                }
                Some(Err(reason)) => tracing::warn!("The old certificates stay in use. {reason}"),
                None => {}
            }
        });
    }
}

/// Returns the inode and the time of the last change of each file.
fn file_versions(config: &Config) -> Vec<Option<(u64, i64, i64)>> {
    let names = [
        &config.tls_cert_file,
        &config.tls_key_file,
        &config.tls_client_cert_file,
        &config.tls_client_key_file,
        &config.tls_ca_cert_file,
    ];
    let in_directory = fs::read_dir(&config.tls_ca_cert_dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let paths = names.into_iter().map(|name| PathBuf::from(name.as_path())).chain(in_directory);
    paths.map(|path| fs::metadata(path).ok().map(|file| (file.ino(), file.ctime(), file.ctime_nsec()))).collect()
}
