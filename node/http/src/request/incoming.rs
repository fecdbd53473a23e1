//! The method, path, and headers of a request, which arrives either on its own or in a batch.

use actix_web::HttpRequest;
use actix_web::dev::RequestHead;
use curfew_platform::clock::BootTime;
use std::ops::Deref;
use std::rc::Rc;

#[derive(Clone)]
pub(crate) enum Incoming {
    Alone(HttpRequest),
    Batched {
        head: Rc<RequestHead>,
        /// The earliest time at which the batch could have arrived.
        arrival: BootTime,
    },
}

impl Deref for Incoming {
    type Target = RequestHead;

    fn deref(&self) -> &RequestHead {
        match self {
            Self::Alone(request) => request.head(),
            Self::Batched { head, .. } => head,
        }
    }
}
