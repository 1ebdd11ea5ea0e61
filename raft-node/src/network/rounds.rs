//! Shared requests for a read index: an index that was requested after a read began is valid for that read.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use tokio::sync::Semaphore;

use super::messages::ReadIndex;

/// Maximum number of requests in flight. With few reads, none waits for the answer to another one's request.
const ROUNDS_AT_ONCE: usize = 4;

/// Read index requests, numbered in the order in which they are sent.
pub(crate) struct Rounds {
    permits: Semaphore,
    /// Number of the last request that was sent.
    asked: AtomicU64,
    /// Latest request that was answered, and the index in its answer.
    answered: Mutex<(u64, u64)>,
}

impl Default for Rounds {
    fn default() -> Self {
        Self { permits: Semaphore::new(ROUNDS_AT_ONCE), asked: AtomicU64::new(0), answered: Mutex::default() }
    }
}

impl Rounds {
    /// Returns the answer to `question`, or an index that another read requested after this call.
    pub(crate) async fn share(&self, question: impl Future<Output = ReadIndex>) -> ReadIndex {
        let before = self.asked.load(Ordering::SeqCst);
        let _permit = self.permits.acquire().await;
        let (number, index) = *self.answered.lock().unwrap_or_else(PoisonError::into_inner);
        if number > before {
            return ReadIndex::At(index);
        }
        let number = self.asked.fetch_add(1, Ordering::SeqCst) + 1;
        let answer = question.await;
        if let ReadIndex::At(index) = answer {
            let mut answered = self.answered.lock().unwrap_or_else(PoisonError::into_inner);
            *answered = (*answered).max((number, index));
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn reads_share_only_what_was_asked_after_they_began() {
        let (rounds, mut cx) = (Rounds::default(), Context::from_waker(Waker::noop()));
        let mut at = |read: std::pin::Pin<&mut dyn Future<Output = ReadIndex>>| match read.poll(&mut cx) {
            Poll::Ready(ReadIndex::At(index)) => Some(index),
            Poll::Ready(ReadIndex::Refused(refusal)) => panic!("{refusal}"),
            Poll::Pending => None,
        };
        let (answers, questions): (Vec<_>, Vec<_>) =
            (0..ROUNDS_AT_ONCE).map(|_| oneshot::channel::<u64>()).unzip();
        let mut asking: Vec<_> = questions
            .into_iter()
            .map(|answer| Box::pin(rounds.share(async { ReadIndex::At(answer.await.unwrap()) })))
            .collect();
        for read in &mut asking {
            assert_eq!(at(read.as_mut()), None);
        }
        // All permits are in use. The pending answers may be older than these two reads require.
        let mut third = pin!(rounds.share(ready(ReadIndex::At(20))));
        let mut fourth = pin!(rounds.share(async { unreachable!("the third asked after the fourth began") }));
        assert_eq!((at(third.as_mut()), at(fourth.as_mut())), (None, None));
        for (number, (answer, mut read)) in answers.into_iter().zip(asking).enumerate() {
            answer.send(10 + number as u64).unwrap();
            assert_eq!(at(read.as_mut()), Some(10 + number as u64));
        }
        assert_eq!((at(third.as_mut()), at(fourth.as_mut())), (Some(20), Some(20)));
    }
}
