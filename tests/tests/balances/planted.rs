//! Tests the oracle by planting each anomaly in a copy of a correct history.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use uuid::Uuid;

use crate::history::{Anomaly, Event, History, Sent};

pub(crate) fn ensure_all_are_found(history: &History) -> Result<()> {
    let find = |wanted: fn(&Sent) -> bool| history.sent.iter().position(wanted).context("a kind of event is missing");
    let effect_of = |sent: usize| history.effects.iter().position(|effect| *effect == history.sent[sent].event);
    let plant = |anomaly, change: &dyn Fn(&mut History)| {
        let mut copy = history.clone();
        change(&mut copy);
        ensure!(copy.anomalies().into_keys().eq([anomaly]), "planted {anomaly:?}, but found {:?}", copy.anomalies());
        Ok(())
    };
    let deposit = effect_of(find(|sent| sent.due.is_none())?).context("the deposit has no effect")?;
    let timer = find(|sent| sent.due.is_some() && !sent.is_cancelled)?;
    for at in [deposit, effect_of(timer).context("the timer has no effect")?] {
        let effect = &history.effects[at];
        plant(Anomaly::Lost, &|copy| drop(copy.effects.remove(at)))?;
        plant(Anomaly::Repeated, &|copy| copy.effects.insert(at, effect.clone()))?;
        plant(Anomaly::Altered, &|copy| copy.effects[at].amount += 1)?;
        plant(Anomaly::NeverSent, &|copy| copy.effects.push(Event { id: Uuid::nil(), ..effect.clone() }))?;
    }
    plant(Anomaly::Reordered, &|copy| copy.effects[deposit..].rotate_left(1))?;
    plant(Anomaly::CancelledButReleased, &|copy| copy.sent[timer].is_cancelled = true)?;
    let early = history.sent[timer].due.map(|due| due - Duration::from_micros(1));
    plant(Anomaly::Early, &|copy| copy.sent[timer].released = early)?;
    plant(Anomaly::WrongBalance, &|copy| *copy.balances[1].entry("0".to_owned()).or_default() += 1)
}
