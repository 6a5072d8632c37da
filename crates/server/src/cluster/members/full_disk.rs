//! Hides the full disk of a leader from clients, as long as another node can lead.
//!
//! The leader transfers leadership to a voter that has space. Until then, what it refuses for lack of space is `Unavailable`, so that
//! clients retry. If it finds no such voter, the error stays `ResourceExhausted`.
//!
//! Deliberately absent: telling a full disk from other limits, because a lack of space has many errors. A request that exceeds another limit
//! meanwhile is retried, too, and then refused by the next leader.

use std::{
    cmp::Reverse,
    pin::Pin,
    sync::atomic::Ordering,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::{Body, Bytes, HttpBody},
    http::HeaderMap,
    response::Response,
};
use http_body::{Frame, SizeHint};
use lineate_node::Node;
use lineate_proto::{peer::ReportReply, status, v1::ErrorDetail};
use lineate_service::{App, WeakApp};
use lineate_types::{ErrorKind, PeerId};
use tonic::{Code, Status};

use super::membership::HAND_OVER_TIMEOUT;
use crate::cluster::Network;

/// How often the leader checks whether its disk has space. Clients retry for about five seconds.
const SPACE_PAUSE: Duration = Duration::from_millis(250);
/// How often a leader with a full disk asks whether another voter has space.
const FULL_PAUSE: Duration = Duration::from_secs(1);
/// The pause after voters with space did not take over. Each attempt holds up requests.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// The body of an answer whose error is replaced if a retry reaches a leader with space.
pub(crate) struct Retriable {
    body: Body,
    app: WeakApp,
}

impl Network {
    /// Transfers leadership if this node leads and has no space for new data. Returns when to call this again.
    pub(crate) async fn hand_over_if_full(&self, node: &Node) -> Duration {
        let voters = node.cluster().members().voters;
        if !node.health().log().leads || voters.len() < 2 || node.files().check_space().is_ok() {
            self.shared.has_no_successor.store(false, Ordering::Relaxed);
            return SPACE_PAUSE;
        }
        let reports = self.report().await.into_iter();
        let answered = reports.filter_map(|(other, _, report)| Some((other, report?.ok()?)));
        let candidates = successors(&voters, answered.collect());
        for peer in &candidates {
            tracing::warn!(%peer, "the disk has no space for new data; another node is asked to lead");
            self.shared.has_no_successor.store(false, Ordering::Relaxed);
            if node.cluster().let_lead(*peer, HAND_OVER_TIMEOUT).await || !node.health().log().leads {
                return SPACE_PAUSE;
            }
        }
        self.shared.has_no_successor.store(true, Ordering::Relaxed);
        if candidates.is_empty() { FULL_PAUSE } else { REFUSED_PAUSE }
    }

    /// Whether this node has no space for new data, and another one leads or is expected to soon.
    pub(in crate::cluster) fn expects_successor(&self, node: &Node) -> bool {
        let has_none =
            node.cluster().members().voters.len() < 2 || self.shared.has_no_successor.load(Ordering::Relaxed);
        let keeps_leading = node.health().log().leads && has_none;
        !keeps_leading && node.files().check_space().is_err()
    }
}

impl Retriable {
    /// Wraps the answer to a request for the leader. Its status is in the headers, or in the trailers of a stream.
    pub(crate) fn answer(mut response: Response, app: &App) -> Response {
        let app = app.downgrade();
        ask_to_retry(response.headers_mut(), || is_passing(&app));
        response.map(|body| Body::new(Self { body, app }))
    }
}

impl HttpBody for Retriable {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let mut next = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &mut next
            && let Some(trailers) = frame.trailers_mut()
        {
            ask_to_retry(trailers, || is_passing(&self.app));
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The voters that accept writes, the most up-to-date one first.
fn successors(voters: &[PeerId], mut reports: Vec<(u16, ReportReply)>) -> Vec<PeerId> {
    reports.retain(|(_, report)| !report.refuses_writes);
    reports.sort_by_key(|(_, report)| Reverse(report.applied_index));
    let voter = |number: u16| voters.iter().copied().find(|peer| peer.node() == number);
    reports.into_iter().filter_map(|(number, _)| voter(number)).collect()
}

/// Whether a lack of space ends for clients when they retry.
fn is_passing(app: &WeakApp) -> bool {
    app.upgrade().is_some_and(|app| app.expects_successor())
}

/// Replaces the status `ResourceExhausted` by `Unavailable`, if its cause is passing.
fn ask_to_retry(headers: &mut HeaderMap, is_passing: impl FnOnce() -> bool) {
    let code = headers.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()));
    if code != Some(Code::ResourceExhausted) || !is_passing() {
        return;
    }
    let Some(refusal) = Status::from_header_map(headers) else { return };
    let detail = status::to_detail(&refusal);
    let kind = ErrorKind::Unavailable.as_str().to_owned();
    let message = format!("another node is to lead, retry: {}", detail.message);
    if let Err(error) = status::from_detail(ErrorDetail { kind, message, ..detail }).add_header(headers) {
        tracing::debug!(%error, "failed to replace the status of an answer");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_with_space_are_asked_to_lead() {
        let voters = [1, 2, 3, 4].map(|node| PeerId::new(node, 7));
        let report = |applied_index, refuses_writes| ReportReply {
            applied_index,
            refuses_writes,
            ..ReportReply::default()
        };
        let reports =
            vec![(2, report(8, false)), (3, report(9, true)), (4, report(9, false)), (5, report(9, false))];
        assert_eq!(successors(&voters, reports), [voters[3], voters[1]]);
        assert!(successors(&voters, vec![(2, report(9, true))]).is_empty());
    }

    #[test]
    fn a_full_disk_is_only_reported_if_a_retry_would_not_help() {
        for (sent, is_passing, expected) in [
            (ErrorKind::ResourceExhausted, true, ErrorKind::Unavailable),
            (ErrorKind::ResourceExhausted, false, ErrorKind::ResourceExhausted),
            (ErrorKind::Invalid, true, ErrorKind::Invalid),
        ] {
            let (kind, message) = (sent.as_str().to_owned(), "no space".to_owned());
            let mut headers = HeaderMap::new();
            let refusal = status::from_detail(ErrorDetail { kind, message, ..ErrorDetail::default() });
            refusal.add_header(&mut headers).expect("is written");
            ask_to_retry(&mut headers, || is_passing);
            let found = Status::from_header_map(&headers).expect("a status");
            let detail = status::to_detail(&found);
            assert_eq!((found.code(), status::kind_of_detail(&detail)), (status::code(expected), expected));
            assert!(detail.message.ends_with("no space"), "{}", detail.message);
        }
    }
}
