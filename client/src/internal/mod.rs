//! Operations that the command line and the console share. This module is not part of the stable API.

pub mod lag;
pub mod reset;
