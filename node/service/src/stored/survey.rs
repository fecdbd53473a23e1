//! Finds out which fields the stored sessions of an application have.

use crate::call::ServiceCall;
use crate::error::{Problem, problems};
use curfew_core::domain::Session;
use curfew_values::{Survey, Surveyed};
use std::cell::Cell;

/// About how many sessions are read. Of more, every second or third one is, and so on.
const SAMPLE_MAX: u64 = 10_000;

impl ServiceCall<'_> {
    /// The names of the fields, and which of them look like the user and the device.
    ///
    /// # Errors
    /// When the node stops.
    pub async fn survey(self, application: &str) -> Result<Surveyed, Problem> {
        let (service, application) = (self.service.clone(), application.to_owned());
        let survey = move || {
            let (cluster, seen) = (&service.cluster, Cell::new(0));
            let all = cluster
                .view()
                .read()
                .count_stored(|it| it == application, cluster.now());
            let every = all.div_ceil(SAMPLE_MAX).max(1);
            let is_taken = |it: &Session| {
                it.client_id == application && seen.replace(seen.get() + 1) % every == 0
            };
            let (mut survey, mut next) = (Survey::default(), Some(0));
            while let Some(from) = next {
                let page;
                (page, next) =
                    cluster
                        .view()
                        .read()
                        .stored_page(is_taken, cluster.now(), from, usize::MAX);
                page.iter().for_each(|(_, data)| survey.add(&data.data.0));
            }
            survey.finish()
        };
        let surveyed = tokio::task::spawn_blocking(survey).await;
        surveyed.map_err(|_| problems::surprise("survey"))
    }
}
