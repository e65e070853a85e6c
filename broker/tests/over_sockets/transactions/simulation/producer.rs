//! A producer that outlives the broker. After a failure it retries as pillion's client does, or a successor replaces it.

use std::time::Duration;

use bytes::Bytes;
use pillion_wire::messages::{EndTxnRequest, ProduceRequest};
use pillion_wire::{ErrorCode, Request};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::super::machine::{Machine, batch_now, first_error, produce_all, transactional};
use super::super::producer::{Identity, end_request, init_request};
use super::model::{Model, PARTITIONS};
use crate::support::PATIENCE;

type Batch = (&'static str, i32, Bytes);

/// Sends each request on a new connection, so that an abandoned request can race with the later ones.
pub(super) struct Link<'a> {
    pub(super) machine: &'a Machine,
    pub(super) timeout: Duration,
}

impl Link<'_> {
    fn call<R: Request>(&self, request: &R, version: i16) -> Option<R::Response> {
        let mut client = self.machine.client();
        client.stream().set_read_timeout(Some(self.timeout)).expect("the timeout is valid");
        client.send(request, version);
        let response = client.try_receive::<R>(version);
        assert!(response.is_ok() || self.timeout < PATIENCE, "{} got no response", R::API);
        response.ok()
    }
}

/// The request with which an unfinished transaction continues.
#[derive(Clone)]
enum Next {
    Produce(Vec<Batch>),
    End { commit: bool },
}

/// Each method returns `None` if a request has failed.
pub(super) struct Producer {
    id: &'static str,
    identity: Option<Identity>,
    unfinished: Option<(usize, Next)>,
}

impl Producer {
    pub(super) fn new(id: &'static str) -> Self {
        Self { id, identity: None, unfinished: None }
    }

    pub(super) fn has_unfinished_transaction(&self) -> bool {
        self.unfinished.is_some()
    }

    pub(super) fn take_over(&mut self, link: &Link<'_>) -> Option<()> {
        *self = Self::new(self.id);
        let response = link.call(&init_request(self.id), 5).filter(|response| response.error_code == 0)?;
        self.identity = Some((response.producer_id, response.producer_epoch));
        trace!("{} is taken over as {:?}", self.id, self.identity);
        Some(())
    }

    pub(super) fn step(&mut self, link: &Link<'_>, model: &mut Model, random: &mut StdRng) -> Option<()> {
        let is_replaced = random.random_ratio(1, if self.unfinished.is_some() { 3 } else { 12 });
        match (self.identity, self.unfinished.clone()) {
            (Some(identity), None) if !is_replaced => self.begin(link, identity, model, random),
            (Some(_), Some((number, Next::End { commit }))) if !is_replaced => self.end(link, model, number, commit),
            (Some(_), Some((number, Next::Produce(batches)))) if !is_replaced => {
                let is_written = self.produce(link, &batches, false).is_some();
                self.end(link, model, number, is_written)
            }
            _ => self.take_over(link),
        }
    }

    fn begin(&mut self, link: &Link<'_>, identity: Identity, model: &mut Model, random: &mut StdRng) -> Option<()> {
        let count = random.random_range(1..=3);
        let mut partitions: Vec<_> = PARTITIONS.sample(random, count).copied().collect();
        partitions.sort_unstable();
        let number = model.begin(self.id, &partitions);
        trace!("{} as {identity:?} begins {number} in {partitions:?}", self.id);
        let value = format!("{number:<width$}", width = random.random_range(1..500));
        let batch = batch_now(&value, transactional(identity, 0));
        let mut batches: Vec<Batch> = partitions.iter().map(|(topic, index)| (*topic, *index, batch.clone())).collect();
        self.unfinished = Some((number, Next::Produce(batches.clone())));
        match random.random_range(0..12) {
            // An ordinary transaction stays open until a later step.
            0..3 => self.produce(link, &batches[..1], false),
            // A retry with a part of the batches must not commit.
            3 => {
                self.produce(link, &batches[..1], false)?;
                self.produce(link, &batches[..1], true)
            }
            // Neither must a request with a refused batch.
            4 => {
                batches.push(("missing", 0, batch));
                assert!(self.produce(link, &batches, true).is_none());
                self.end(link, model, number, false)
            }
            _ => {
                model.allow_commit(number);
                self.produce(link, &batches, true)?;
                self.end(link, model, number, true)
            }
        }
    }

    fn produce(&self, link: &Link<'_>, batches: &[Batch], commits: bool) -> Option<()> {
        let request = ProduceRequest { transactional_id: Some(self.id.to_owned()), ..produce_all(batches.to_vec()) };
        let code = link.call(&ProduceRequest { commits, ..request }, 12).as_ref().map(first_error);
        trace!("{} produces {} batches with commits={commits}: {code:?}", self.id, batches.len());
        (code? == 0).then_some(())
    }

    fn end(&mut self, link: &Link<'_>, model: &mut Model, number: usize, commit: bool) -> Option<()> {
        self.unfinished = Some((number, Next::End { commit }));
        if commit {
            model.allow_commit(number);
        }
        let request = EndTxnRequest { transactional_id: self.id.to_owned(), ..end_request(self.identity?, commit) };
        let response = link.call(&request, 5)?;
        let code = ErrorCode::from_code(response.error_code);
        trace!("{} ends {number} with commit={commit}: {code}", self.id);
        if code.is_ok() {
            model.learn(number, commit);
            self.identity = Some((response.producer_id, response.producer_epoch));
            self.unfinished = None;
        } else if !code.is_retriable() {
            *self = Self::new(self.id);
        }
        code.is_ok().then_some(())
    }
}
