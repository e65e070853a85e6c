//! Rewords the errors of parsing a request, which name Rust's types.

use axum::body::to_bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};

use super::error::ApiError;

const QUERY: &str = "Failed to deserialize query string: ";
const BODY: &str = "Failed to deserialize the JSON body into the target type: ";
/// A parser's words, and what it expected.
const EXPECTATIONS: [(&str, &str); 9] = [
    ("expected i32", "a whole number of at most 2147483647"),
    ("expected i64", "a whole number of at most 9223372036854775807"),
    ("expected u", "a whole number that is not negative"),
    ("expected a string", "text"),
    ("invalid digit", "a whole number"),
    ("cannot parse integer", "a whole number"),
    ("number too large", "a smaller number"),
    ("number too small", "a larger number"),
    ("invalid float", "a number"),
];

/// The message for a parser's error.
pub(super) fn explain(error: &str) -> String {
    let Some(cause) = error.strip_prefix(QUERY).or_else(|| error.strip_prefix(BODY)) else { return error.to_owned() };
    let cause = cause.rsplit_once(" at line ").map_or(cause, |(cause, _position)| cause);
    let expected = EXPECTATIONS.iter().find(|(words, _)| cause.contains(words));
    match cause.split_once(": ").zip(expected) {
        Some(((field, _), (_, expected))) => format!("the value of `{field}` must be {expected}"),
        None => format!("the request is invalid: {cause}"),
    }
}

/// Replaces the rejection of a query string, which is the API's only response with status 400 in plain text.
pub(super) async fn explain_query(response: Response) -> Response {
    let is_text = response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
    if response.status() != StatusCode::BAD_REQUEST || !is_text {
        return response;
    }
    let error = to_bytes(response.into_body(), usize::MAX).await.unwrap_or_default();
    ApiError::bad(explain(&String::from_utf8_lossy(&error))).into_response()
}
