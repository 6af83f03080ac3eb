//! Reads the JSON body of a request with a bounded amount of memory. This memory counts for `maxmemory`.

use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use serde_json::Value;
use tokio::time::timeout;

use super::response::HttpError;
use super::routes::READ_TIMEOUT;

/// A parsed value needs many times the bytes of its text, and an object needs the most.
const VALUES_MAX: usize = 10_000;
const OBJECTS_MAX: usize = 16;

pub(super) async fn read(body: Incoming, bytes_max: usize) -> Result<Bytes, HttpError> {
    let too_large = HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, format!("A body can have {bytes_max} bytes."));
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large);
    }
    match timeout(READ_TIMEOUT, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large),
        Ok(Err(error)) => Err(HttpError::bad_request(error.to_string())),
        Err(_) => Err(HttpError::new(StatusCode::REQUEST_TIMEOUT, "The body has not arrived in time.")),
    }
}

pub(super) fn parse(bytes: &[u8]) -> Result<Value, HttpError> {
    let (values, objects) = count_values(bytes);
    if values > VALUES_MAX || objects > OBJECTS_MAX {
        let reason = format!("A body can have {VALUES_MAX} values, and {OBJECTS_MAX} objects among them.");
        return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, reason));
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
            assert_eq!(parse(refused.to_string().as_bytes()).unwrap_err().status, StatusCode::PAYLOAD_TOO_LARGE);
        }
    }
}
