//! Responses that wait for the records of consumer groups and share groups.
//!
//! A change is visible to the next event at once. So a response can depend on an earlier event's records even if it has
//! none of its own, and it waits for all that have been issued.

use std::collections::VecDeque;
use std::sync::Arc;

use pillion_wire::ErrorCode;

use super::super::action::{Action, Answer, JoinAnswer, Persist, SyncAnswer, Then};
use super::super::event::WaiterId;
use super::super::record::GroupRecord;

#[derive(Debug, Default)]
pub(super) struct HeldAnswers {
    /// The number of batches issued, and how many of them are durable.
    issued: u64,
    durable: u64,
    /// Each with the number of batches that must be durable first.
    answers: VecDeque<(u64, WaiterId, Answer)>,
}

impl HeldAnswers {
    /// Issues records as one batch, if there are any.
    pub(super) fn write(&mut self, group_id: &Arc<str>, records: Vec<GroupRecord>, actions: &mut Vec<Action>) {
        if !records.is_empty() {
            self.issued += 1;
            actions.push(Action::Persist(Persist::new(group_id, records, Then::Release)));
        }
    }

    /// Responds once everything that has been issued is durable.
    pub(super) fn answer(&mut self, waiter: WaiterId, answer: Answer, actions: &mut Vec<Action>) {
        if self.issued == self.durable {
            actions.push(Action::Answer(waiter, answer));
        } else {
            self.answers.push_back((self.issued, waiter, answer));
        }
    }

    /// The oldest batch has become durable.
    pub(super) fn release(&mut self, actions: &mut Vec<Action>) {
        self.durable += 1;
        let ready = self.answers.partition_point(|(needed, ..)| *needed <= self.durable);
        actions.extend(self.answers.drain(..ready).map(|(_, waiter, answer)| Action::Answer(waiter, answer)));
        if self.answers.is_empty() {
            self.answers.shrink_to(4);
        }
    }

    /// Replaces every waiting response with an error.
    pub(super) fn fail(&mut self, error: ErrorCode, actions: &mut Vec<Action>) {
        let failed = |answer| match answer {
            Answer::Join(joined) => JoinAnswer::refused(&joined.member_id, error),
            Answer::Sync(_) => SyncAnswer::refused(error),
            Answer::Leave(results) => Answer::Leave(vec![error; results.len()]),
            Answer::Commit(results) => Answer::Commit(vec![error; results.len()]),
            Answer::DeleteGroup(_) | Answer::DeleteShareState => Answer::DeleteGroup(error),
            Answer::DeleteOffsets(_) => Answer::DeleteOffsets(Err(error)),
            Answer::Heartbeat(_) => Answer::Heartbeat(Err(error.into())),
            Answer::Description(_) => Answer::Description(Err(error.into())),
            Answer::ShareTopics(_) => Answer::ShareTopics(Err(error)),
        };
        actions.extend(self.answers.drain(..).map(|(_, waiter, answer)| Action::Answer(waiter, failed(answer))));
    }
}
