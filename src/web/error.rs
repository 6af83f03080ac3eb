//! The reasons why a request fails, each with its status and its text.

use std::fmt;

use hyper::StatusCode;

use crate::tool::error::ToolError;

#[derive(Debug)]
pub(super) enum HttpError {
    BadRequest(String),
    TooLarge(String),
    Forbidden(&'static str),
    NotReady(&'static str),
    BodyTooLate,
    NoLogin,
    InvalidLogin,
    UnknownPage,
    UnknownNode,
    WrongMethod,
    OutdatedPlan,
    Busy,
    Panicked,
    WorkTooLong,
    /// A node has refused a command, or has not answered.
    Node(ToolError),
}

impl HttpError {
    pub fn bad_request(reason: impl Into<String>) -> HttpError {
        HttpError::BadRequest(reason.into())
    }

    pub fn status(&self) -> StatusCode {
        match self {
            HttpError::BadRequest(_) => StatusCode::BAD_REQUEST,
            HttpError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            HttpError::Forbidden(_) => StatusCode::FORBIDDEN,
            HttpError::BodyTooLate => StatusCode::REQUEST_TIMEOUT,
            HttpError::NoLogin | HttpError::InvalidLogin => StatusCode::UNAUTHORIZED,
            HttpError::UnknownPage | HttpError::UnknownNode => StatusCode::NOT_FOUND,
            HttpError::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
            HttpError::OutdatedPlan => StatusCode::CONFLICT,
            HttpError::NotReady(_) | HttpError::Busy => StatusCode::SERVICE_UNAVAILABLE,
            HttpError::Panicked => StatusCode::INTERNAL_SERVER_ERROR,
            HttpError::WorkTooLong => StatusCode::GATEWAY_TIMEOUT,
            HttpError::Node(error) => match error.code() {
                "NOAUTH" | "WRONGPASS" => StatusCode::UNAUTHORIZED,
                "NOPERM" | "DENIED" => StatusCode::FORBIDDEN,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            },
        }
    }
}

impl fmt::Display for HttpError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text: &str = match self {
            HttpError::BadRequest(reason) | HttpError::TooLarge(reason) => reason,
            HttpError::Forbidden(reason) | HttpError::NotReady(reason) => reason,
            HttpError::BodyTooLate => "The body has not arrived in time.",
            HttpError::NoLogin => "NOAUTH Log in with a user and its password.",
            HttpError::InvalidLogin => "Use basic authentication, with UTF-8.",
            HttpError::UnknownPage => "There is no such page.",
            HttpError::UnknownNode => "The cluster has no such node.",
            HttpError::WrongMethod => "Use GET.",
            HttpError::OutdatedPlan => "The cluster has changed. Make a new plan.",
            HttpError::Busy => "Too many requests are running.",
            HttpError::Panicked => "Internal error. See the server log.",
            HttpError::WorkTooLong => "This takes too long. A move that has begun goes on.",
            HttpError::Node(error) => return error.fmt(out),
        };
        out.write_str(text)
    }
}

impl From<ToolError> for HttpError {
    fn from(error: ToolError) -> HttpError {
        HttpError::Node(error)
    }
}
