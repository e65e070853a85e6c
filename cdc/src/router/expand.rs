//! `table.expand.json.payload`: a payload's JSON as Debezium's JsonConverter (schemas off) writes the struct made of it.
//!
//! Debezium infers a schema from the document, copies the document into it and writes that. What the schema has no
//! place for is lost, and that is the contract here too: compact text in the document's order, no null members (unless
//! `table.json.payload.null.behavior=optional_bytes`), no empty arrays as members, decimals as doubles, and every object
//! of one array with the members of all of them, null where it has none itself.
//!
//! Three documents in which Debezium goes wrong come out whole here. An array at the top and a number beyond 64 bits
//! make a record no converter of theirs can write, which stops it. Members of the same name whose types differ from
//! object to object do so too, or lose what the first schema found did not have. And where the members of an array's
//! objects differ, theirs come in an order that changes from one start to the next; ours come as they first appear.
//!
//! The output can be quadratic in the input, and a parsed tree many times its size. So no tree is built: one pass infers
//! the schema and a second one writes. Invariant: schema and output together stay within the caller's limit.

mod budget;
mod schema;
mod shape;
mod writer;

#[cfg(test)]
mod tests;

use super::error::RouteError;
use super::json;
use super::options::{JsonNull, RouterOptions};
use budget::Budget;

/// Appends the expanded `text` to `output`. What Debezium leaves a string is appended as a JSON string: text that does
/// not begin with `{` or `[`, an empty array, and documents with an array of several types, of nulls only, or of an
/// empty array first, or with a member without a name.
///
/// # Errors
/// [`RouteError::Json`] for text that begins so and is not JSON, or is nested more than 127 deep, or has a number
/// beyond the range of a double; and when the expansion needs more than `bytes_max` bytes of memory.
pub(super) fn push(output: &mut String, text: &str, nulls: JsonNull, bytes_max: usize) -> Result<(), RouteError> {
    let too_large = || RouteError::Json {
        reason: format!(
            "the expansion needs more than {bytes_max} bytes (each object of an array gets the members of all of \
             them). {}",
            super::SIZE_LIMITS
        ),
    };
    let budget = Budget::new(bytes_max);
    if text.starts_with(['{', '[']) {
        match shape::infer(text, nulls, &budget) {
            // The text is valid, so only the limit can stop the writer.
            Ok(Some(shape)) => return writer::write(output, text, &shape, budget.left()).map_err(|_| too_large()),
            Ok(None) => {}
            Err(_) if budget.is_exceeded() => return Err(too_large()),
            Err(error) => return Err(RouteError::Json { reason: format!("it is not valid JSON: {error}") }),
        }
    }
    if json::string_length(text) > bytes_max {
        return Err(too_large());
    }
    json::push_string(output, text);
    Ok(())
}

/// The schema of what [`push`] has written for `text`; `None` if that is a string.
pub(super) fn schema(text: &str, options: &RouterOptions, bytes_max: usize) -> Result<Option<String>, RouteError> {
    let (budget, mut output) = (Budget::new(bytes_max), String::new());
    if text.starts_with(['{', '['])
        && let Ok(Some(shape)) = shape::infer(text, options.json_null, &budget)
    {
        schema::write(&mut output, &shape, &options.event_payload, budget.left())
            .map_err(|_| RouteError::Json { reason: format!("its schema needs more than {bytes_max} bytes") })?;
        return Ok(Some(output));
    }
    Ok(None)
}
