//! What the socket of a client's connection shares with the bodies that are spliced over it.

use std::rc::Rc;

use super::download::Downloads;
use super::pipe::Pipes;
use super::upload::Uploads;

/// Both directions of a client's connection, from its first large body on.
pub(crate) struct Splicing {
    pub(crate) uploads: Uploads,
    pub(crate) downloads: Downloads,
}

impl Splicing {
    /// For a connection of the thread that has these pipes.
    pub(crate) fn new(pipes: &Rc<Pipes>) -> Splicing {
        Splicing { uploads: Uploads::new(pipes.clone()), downloads: Downloads::new(pipes.clone()) }
    }
}
