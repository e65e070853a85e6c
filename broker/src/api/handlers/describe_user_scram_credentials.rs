//! DescribeUserScramCredentials (50), version 0: the mechanisms and iteration counts of SCRAM users (KIP-554).

use std::collections::BTreeMap;

use pillion_wire::ErrorCode;
use pillion_wire::messages::describe_user_scram_credentials::{CredentialInfo, DescribeUserScramCredentialsResult};
use pillion_wire::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};

use super::blocking;
use crate::api::dispatch::{Call, Flow};
use crate::security::authentication::credentials::Credentials;
use crate::security::authentication::scram::ScramMechanism;
use crate::security::{Operation, Resource};

/// Describes the users that are named, or all of them if none is.
pub(crate) fn handle(call: Call, request: DescribeUserScramCredentialsRequest) -> Flow {
    let names = request.users.into_iter().flatten().map(|user| user.name);
    if let Err(denied) = call.authorize(Operation::Describe, Resource::Cluster) {
        let (error_code, error_message) = (denied.code(), denied.message());
        let refused = |user| DescribeUserScramCredentialsResult { user, error_code, ..Default::default() };
        let results = names.map(refused).collect();
        return call.answer(&DescribeUserScramCredentialsResponse {
            throttle_time_ms: 0,
            error_code,
            error_message,
            results,
        });
    }
    blocking(move || {
        let credentials = &call.broker.authentication.credentials;
        let mut times_named: BTreeMap<String, usize> = BTreeMap::new();
        for name in names {
            *times_named.entry(name).or_default() += 1;
        }
        if times_named.is_empty() {
            times_named.extend(credentials.users().into_iter().map(|user| (user, 1)));
        }
        let results = times_named.into_iter().map(|(user, times)| describe(credentials, user, times)).collect();
        call.answer(&DescribeUserScramCredentialsResponse { results, ..Default::default() });
    })
}

fn describe(credentials: &Credentials, user: String, times_named: usize) -> DescribeUserScramCredentialsResult {
    let info = |mechanism| {
        Some(CredentialInfo { mechanism: mechanism as i8, iterations: credentials.iterations(mechanism, &user)? })
    };
    let credential_infos: Vec<_> = ScramMechanism::ALL.into_iter().filter_map(info).collect();
    let (error, message) = if times_named > 1 {
        (ErrorCode::DuplicateResource, "the user is listed more than once in the request")
    } else if credential_infos.is_empty() {
        (ErrorCode::ResourceNotFound, "the user has no credentials")
    } else {
        return DescribeUserScramCredentialsResult { user, credential_infos, ..Default::default() };
    };
    let (error_code, error_message) = (error.code(), Some(message.to_owned()));
    DescribeUserScramCredentialsResult { user, error_code, error_message, credential_infos: Vec::new() }
}
