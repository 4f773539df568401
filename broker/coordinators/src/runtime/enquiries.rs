//! Transactions whose coordinator is being asked whether a shard's partition belongs to them (KIP-890).
//!
//! Owns: which of these questions a marker has overtaken. Never: asks. Invariant: what was asked before a
//! marker came, or of a shard that is gone, begins no transaction here: nobody would end it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use ottla_protocol::model::ProducerId;

/// Taken before the question, given back with what may be written once the answer is yes.
#[derive(Clone, Debug)]
pub struct Enquiry(Arc<AtomicBool>);

impl Enquiry {
    /// Whether a marker has come since, or the shard is gone.
    #[must_use]
    pub fn is_overtaken(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Those of one shard. Who gives an [`Enquiry`] up need not say so.
#[derive(Debug, Default)]
pub(super) struct Enquiries(Vec<(ProducerId, Weak<AtomicBool>)>);

impl Enquiries {
    pub(super) fn begin(&mut self, producer: ProducerId) -> Enquiry {
        self.0.retain(|(_, open)| open.strong_count() > 0);
        let overtaken = Arc::new(AtomicBool::new(false));
        self.0.push((producer, Arc::downgrade(&overtaken)));
        Enquiry(overtaken)
    }

    /// A marker of this producer was written.
    pub(super) fn overtake(&mut self, producer: ProducerId) {
        self.end(|of| of == producer);
    }

    /// The shard is given up.
    pub(super) fn overtake_all(&mut self) {
        self.end(|_| true);
    }

    fn end(&mut self, is_meant: impl Fn(ProducerId) -> bool) {
        self.0.retain(|(producer, open)| {
            let meant = is_meant(*producer);
            if let Some(open) = open.upgrade().filter(|_| meant) {
                open.store(true, Ordering::Relaxed);
            }
            !meant
        });
    }
}
