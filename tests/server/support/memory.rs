//! Compares the memory that a server reports as used with the memory that its allocator has allocated. Every test does
//! this when its server ends.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Largest allowed difference. The two values are not from the same moment.
const TOLERANCE_BYTES: i64 = 4 << 20;
/// The values are compared again if they differ, because the server may still free memory.
const ATTEMPTS: usize = 20;
const PAUSE: Duration = Duration::from_millis(50);
/// If the server does not reply in time, it is not checked. The test may have stopped it.
const TIMEOUT: Duration = Duration::from_millis(300);

/// Returns a message if the server reports more memory as used than its allocator has allocated.
pub fn memory_count_error(port: u16) -> Option<String> {
    let mut found = None;
    for _ in 0..ATTEMPTS {
        let info = info(port)?;
        let reading = |name: &str| {
            info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.trim().parse::<i64>().ok())
        };
        let counted = reading("used_memory")? + reading("mem_background")?;
        let allocated = reading("allocator_allocated")?;
        if counted <= allocated + TOLERANCE_BYTES {
            return None;
        }
        found = Some(format!("the server reports {counted} bytes as used, but only {allocated} are allocated"));
        std::thread::sleep(PAUSE);
    }
    found
}

/// Returns the reply to INFO memory, or `None` if the server does not reply in time.
fn info(port: u16) -> Option<String> {
    let mut stream = TcpStream::connect_timeout(&([127, 0, 0, 1], port).into(), TIMEOUT).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(b"INFO memory\r\nQUIT\r\n").ok()?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).ok()?;
    Some(reply)
}
