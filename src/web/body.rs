//! Reads the JSON body of a request with a bounded amount of memory.

use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use serde_json::Value;
use tokio::time::timeout;

use super::error::HttpError;
use super::routes::READ_TIMEOUT;

/// A parsed value needs many times the bytes of its text, and an object needs the most.
const VALUES_MAX: usize = 10_000;
const OBJECTS_MAX: usize = 16;

pub(super) async fn read(body: Incoming, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    timeout(READ_TIMEOUT, copy_frames(body, bytes_max)).await.map_err(|_| HttpError::BodyTooLate)?
}

/// Copies each frame at once. A frame keeps a whole read buffer in memory, even if it has only one byte.
async fn copy_frames(mut body: Incoming, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    let mut bytes = Vec::new();
    while body.size_hint().lower().saturating_add(bytes.len() as u64) <= bytes_max as u64 {
        let Some(frame) = body.frame().await else { return Ok(bytes) };
        let frame = frame.map_err(|error| HttpError::bad_request(error.to_string()))?;
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    Err(HttpError::TooLarge(format!("A body can have {bytes_max} bytes.")))
}

pub(super) fn parse(bytes: &[u8]) -> Result<Value, HttpError> {
    let (values, objects) = count_values(bytes);
    if values > VALUES_MAX || objects > OBJECTS_MAX {
        let reason = format!("A body can have {VALUES_MAX} values, and {OBJECTS_MAX} objects among them.");
        return Err(HttpError::TooLarge(reason));
    }
    serde_json::from_slice(bytes).map_err(|error| HttpError::bad_request(format!("The body is not JSON: {error}")))
}

/// Returns upper bounds for the number of values, and for the number of objects.
fn count_values(bytes: &[u8]) -> (usize, usize) {
    let (mut values, mut objects, mut is_in_text) = (1, 0, false);
    let mut rest = bytes.iter();
    while let Some(byte) = rest.next() {
        match (is_in_text, byte) {
            (_, b'"') => is_in_text = !is_in_text,
            (true, b'\\') => _ = rest.next(),
            (false, b'[' | b',') => values += 1,
            (false, b'{') => (values, objects) = (values + 1, objects + 1),
            _ => {}
        }
    }
    (values, objects)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_values_outside_of_texts_count() {
        let accepted = json!({ "commands": [["SET", "k", "\"{[,\\".repeat(VALUES_MAX)]] });
        assert_eq!(parse(accepted.to_string().as_bytes()).unwrap(), accepted);
        for refused in [json!(vec![0; VALUES_MAX]), json!(["\\", vec![json!({}); OBJECTS_MAX + 1]])] {
            assert_eq!(
                parse(refused.to_string().as_bytes()).unwrap_err().status(),
                hyper::StatusCode::PAYLOAD_TOO_LARGE
            );
        }
    }
}
