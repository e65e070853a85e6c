//! AlterUserScramCredentials (51), version 0: creates, replaces and deletes SCRAM credentials (KIP-554).
//!
//! As in Kafka, a request can change one credential of each user, and each user has an outcome of its own. Connections
//! that have already authenticated are not affected until they authenticate again.

use std::collections::BTreeMap;

use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_user_scram_credentials::{AlterUserScramCredentialsResult, ScramCredentialUpsertion};
use pillion_wire::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};

use super::blocking;
use crate::api::dispatch::{Call, Flow};
use crate::security::authentication::credentials::{Change, Edit};
use crate::security::authentication::scram::{ITERATIONS_MAX, ITERATIONS_MIN, ScramMechanism};
use crate::security::{Operation, Resource};
use crate::state::BrokerState;
use crate::storage::in_words;

/// The longest user name, and the longest salt.
const FIELD_BYTES_MAX: usize = 512;

type Refusal = (ErrorCode, String);
/// A mechanism's code, and the new credential unless it is to be deleted.
type Alteration<'a> = (i8, Option<&'a ScramCredentialUpsertion>);

/// Changes the credentials, and responds once that is durable.
pub(crate) fn handle(call: Call, request: AlterUserScramCredentialsRequest) -> Flow {
    let authorized = call.authorize(Operation::Alter, Resource::Cluster);
    blocking(move || {
        let mut users: BTreeMap<&str, Vec<Alteration<'_>>> = BTreeMap::new();
        for deletion in &request.deletions {
            users.entry(&deletion.name).or_default().push((deletion.mechanism, None));
        }
        for upsertion in &request.upsertions {
            users.entry(&upsertion.name).or_default().push((upsertion.mechanism, Some(upsertion)));
        }
        let outcomes = match authorized {
            Ok(()) => alter(&call.broker, &users),
            Err(denied) => vec![Err(denied.into()); users.len()],
        };
        let result = |(user, outcome): (&&str, Result<(), Refusal>)| {
            let (error_code, error_message) =
                outcome.err().map_or((0, None), |(error, text)| (error.code(), Some(text)));
            AlterUserScramCredentialsResult { user: (*user).to_owned(), error_code, error_message }
        };
        let results = users.keys().zip(outcomes).map(result).collect();
        call.answer(&AlterUserScramCredentialsResponse { throttle_time_ms: 0, results });
    })
}

fn alter(broker: &BrokerState, users: &BTreeMap<&str, Vec<Alteration<'_>>>) -> Vec<Result<(), Refusal>> {
    let (mut edit, mut changes) = (broker.authentication.credentials.edit(), Vec::new());
    let plan = |(user, alterations): (&&str, &Vec<_>)| {
        check(broker, &mut edit, user, alterations).map(|change| changes.push(change))
    };
    let outcomes: Vec<_> = users.iter().map(plan).collect();
    let stored = edit.commit(&broker.catalogue, changes).map_err(|error| {
        if error.is_not_leader() {
            return (ErrorCode::NotController, in_words(&error));
        }
        tracing::error!(%error, "cannot store SCRAM credentials");
        (ErrorCode::KafkaStorageError, "cannot write the catalogue; see the broker's log".to_owned())
    });
    outcomes.into_iter().map(|outcome| outcome.and_then(|()| stored.clone())).collect()
}

fn check(
    broker: &BrokerState,
    edit: &mut Edit<'_>,
    user: &str,
    alterations: &[Alteration<'_>],
) -> Result<Change, Refusal> {
    let refused = |error, message: &str| Err((error, message.to_owned()));
    let unacceptable = |message: &str| refused(ErrorCode::UnacceptableCredential, message);
    if user.is_empty() {
        return unacceptable("the user name is empty");
    }
    let [(mechanism, upsertion)] = *alterations else {
        return refused(
            ErrorCode::DuplicateResource,
            "a request can change only one credential of a user; send one for each",
        );
    };
    let Some(mechanism) = ScramMechanism::from_code(mechanism) else {
        return refused(
            ErrorCode::UnsupportedSaslMechanism,
            "the mechanism is neither SCRAM-SHA-256 nor SCRAM-SHA-512",
        );
    };
    let Some(ScramCredentialUpsertion { iterations, salt, salted_password, .. }) = upsertion else {
        return match broker.authentication.credentials.iterations(mechanism, user) {
            Some(_) => Ok((mechanism, user.to_owned(), None)),
            None => refused(ErrorCode::ResourceNotFound, "the user has no credential for this mechanism"),
        };
    };
    if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(iterations) {
        return unacceptable(&format!("the iteration count must be from {ITERATIONS_MIN} to {ITERATIONS_MAX}"));
    }
    if user.len().max(salt.len()) > FIELD_BYTES_MAX {
        return unacceptable(&format!("the user name and the salt may each have at most {FIELD_BYTES_MAX} bytes"));
    }
    if salted_password.is_empty() {
        return unacceptable("the salted password is empty");
    }
    let record = mechanism.credential(salted_password, salt, *iterations);
    if !edit.admit(mechanism, user, &record) {
        let message = "there is no memory for more credentials; delete some, or raise memory.budget.bytes";
        return refused(ErrorCode::PolicyViolation, message);
    }
    Ok((mechanism, user.to_owned(), Some(record)))
}
