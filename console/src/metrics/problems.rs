//! The number of problems of each kind.

use std::time::Instant;

use super::declared;
use crate::exposition::Exposition;
use crate::problems::{Severity, codes, list};
use crate::watched::Watched;

pub(super) fn write(exposition: &mut Exposition, watched: &Watched) {
    let problems = list(watched, Instant::now());
    let mut family = exposition.family(declared::PROBLEMS);
    for code in codes::ALL {
        for severity in [Severity::Critical, Severity::Warning] {
            let count = problems.iter().filter(|it| it.code == code.name && it.severity == severity).count();
            if count > 0 || severity == code.severity {
                family.series(&[("code", code.name), ("severity", severity.name())], count);
            }
        }
    }
}
