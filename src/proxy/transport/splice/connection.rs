//! The state that a client's socket shares with the bodies that are spliced over it.

use std::rc::Rc;

use super::download::Downloads;
use super::pipe::Pipes;
use super::upload::Uploads;

/// The splicing state for both directions of a client's connection. It is created for the first
/// large body.
pub(crate) struct Splicing {
    pub(crate) uploads: Uploads,
    pub(crate) downloads: Downloads,
}

impl Splicing {
    pub(crate) fn new(pipes: &Rc<Pipes>) -> Splicing {
        Splicing { uploads: Uploads::new(pipes.clone()), downloads: Downloads::new(pipes.clone()) }
    }
}
