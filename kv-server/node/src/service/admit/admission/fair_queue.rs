//! Fair queue in front of a window of bytes. This module has no I/O.
//!
//! Requests begin at once while the window has room. Otherwise their clients take turns by start-time fair queueing
//! (Goyal, Vin and Cheng, 1996): each request advances the virtual time of its client by its weight, and the client
//! with the earliest time goes next. A *quiet* client, which has little in flight, may use a second window, so it does
//! not wait for the requests of others.

use std::collections::{BTreeMap, BTreeSet};

/// Queue for clients of type `C`, with waiters of type `W`.
///
/// `in_flight` is the sum over all flows. A flow is in `order` if it has a waiter, in `idle` if it has no request at
/// all, and is forgotten once its virtual time no longer matters.
pub(super) struct FairQueue<C, W> {
    window: usize,
    /// Weight of a request of unknown size from a client that has had no answer yet.
    first_guess: usize,
    in_flight: usize,
    /// Virtual time of the last request that has left the queue.
    now: u64,
    flows: BTreeMap<C, Flow<W>>,
    /// Virtual time, first ticket and client.
    order: BTreeSet<(u64, Ticket, C)>,
    idle: BTreeSet<(u64, C)>,
    next_ticket: u64,
}

/// Position of a waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(u64);

/// Request that may begin. It must be passed to [`FairQueue::end`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant<C> {
    client: C,
    pub(super) weight: usize,
}

/// Requests of one client.
struct Flow<W> {
    in_flight: usize,
    /// Virtual time at which its next request may begin.
    next: u64,
    /// Weight of its next request of unknown size.
    guess: usize,
    /// Waiters with their sizes, if these are known.
    waiting: BTreeMap<Ticket, (Option<usize>, W)>,
}

impl<C: Copy + Ord, W> FairQueue<C, W> {
    pub(super) fn new(window: usize, first_guess: usize) -> Self {
        Self {
            window,
            first_guess,
            in_flight: 0,
            now: 0,
            flows: BTreeMap::new(),
            order: BTreeSet::new(),
            idle: BTreeSet::new(),
            next_ticket: 0,
        }
    }

    /// Begins a request of `size` bytes if it need not wait.
    pub(super) fn try_begin(&mut self, client: C, size: Option<usize>) -> Option<Grant<C>> {
        let is_free = self.order.is_empty() && self.in_flight < self.window;
        let has_second_window = self.in_flight < 2 * self.window;
        let (now, quiet_size) = (self.now, self.quiet_size());
        self.change(client, |flow| {
            let weight = flow.weight(size);
            if !is_free {
                let is_quiet = flow.waiting.is_empty() && flow.in_flight < quiet_size;
                let is_light = weight <= quiet_size;
                // A client that sends large requests one at a time has no more than its share either.
                if !(has_second_window && is_quiet && (is_light || flow.next <= now)) {
                    return None;
                }
                if !is_light {
                    flow.next = now + weight as u64;
                }
            }
            flow.in_flight += weight;
            Some(Grant { client, weight })
        })
    }

    /// Returns whether a request of this client waits.
    pub(super) fn is_waiting(&self, client: C) -> bool {
        self.flows.get(&client).is_some_and(|flow| !flow.waiting.is_empty())
    }

    /// Adds a waiter behind the others of its client.
    pub(super) fn enqueue(&mut self, client: C, size: Option<usize>, waiter: W) -> Ticket {
        self.next_ticket += 1;
        let (ticket, now) = (Ticket(self.next_ticket), self.now);
        self.change(client, |flow| {
            // A client cannot save up the time in which it did not wait.
            flow.next = flow.next.max(now);
            flow.waiting.insert(ticket, (size, waiter));
        });
        ticket
    }

    /// Removes a waiter. Returns `None` if its request has begun.
    pub(super) fn dequeue(&mut self, client: C, ticket: Ticket) -> Option<W> {
        self.change(client, |flow| flow.waiting.remove(&ticket)).map(|(_, waiter)| waiter)
    }

    /// Begins the request whose turn it is, if there is room.
    pub(super) fn begin_next(&mut self) -> Option<(W, Grant<C>)> {
        let &(time, ticket, client) = self.order.first()?;
        let is_quiet = self.flows[&client].in_flight < self.quiet_size();
        if self.in_flight >= if is_quiet { 2 * self.window } else { self.window } {
            return None;
        }
        debug_assert!(time >= self.now, "virtual time never goes back");
        self.now = time;
        self.change(client, |flow| {
            let (size, waiter) = flow.waiting.remove(&ticket)?;
            let weight = flow.weight(size);
            flow.in_flight += weight;
            flow.next += weight as u64;
            Some((waiter, Grant { client, weight }))
        })
    }

    /// Ends a request. `size` is its size in bytes, if that was not known at its beginning.
    pub(super) fn end(&mut self, grant: Grant<C>, size: Option<usize>) {
        self.change(grant.client, |flow| {
            flow.in_flight -= grant.weight;
            if let Some(size) = size {
                // One small answer among large ones must not let all waiting requests in.
                flow.guess = size.max(flow.guess / 2);
            }
        });
    }

    /// Returns the weight in flight below which a client is quiet.
    fn quiet_size(&self) -> usize {
        self.window / 32
    }

    /// Changes a flow, and with it the sum and the two sets.
    fn change<T>(&mut self, client: C, change: impl FnOnce(&mut Flow<W>) -> T) -> T {
        let new = || Flow { in_flight: 0, next: 0, guess: self.first_guess, waiting: BTreeMap::new() };
        let flow = self.flows.entry(client).or_insert_with(new);
        match flow.waiting.first_key_value() {
            Some((&ticket, _)) => self.order.remove(&(flow.next, ticket, client)),
            None => self.idle.remove(&(flow.next, client)),
        };
        self.in_flight -= flow.in_flight;
        let result = change(flow);
        self.in_flight += flow.in_flight;
        if let Some((&ticket, _)) = flow.waiting.first_key_value() {
            self.order.insert((flow.next, ticket, client));
        } else if flow.in_flight == 0 && self.order.is_empty() {
            // Nobody waits, so there is no turn to remember.
            self.flows.remove(&client);
        } else if flow.in_flight == 0 {
            self.idle.insert((flow.next, client));
        }
        while let Some(&(next, client)) = self.idle.first()
            && (next <= self.now || self.order.is_empty())
        {
            self.idle.pop_first();
            self.flows.remove(&client);
        }
        result
    }
}

impl<W> Flow<W> {
    fn weight(&self, size: Option<usize>) -> usize {
        size.unwrap_or(self.guess) + REQUEST_WEIGHT
    }
}

/// Weight of a request besides its bytes.
const REQUEST_WEIGHT: usize = 1 << 10;

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const WINDOW: usize = 1 << 20;

    /// Serves clients that each keep `count` requests of `size` bytes open, in the order in which they begin. Returns
    /// the weight that each was served. Only if `is_known` is the size known before the answer.
    fn serve(clients: &[(usize, usize)], is_known: bool) -> Vec<usize> {
        let mut queue = FairQueue::new(WINDOW, 0);
        let mut begun = VecDeque::new();
        let send = |queue: &mut FairQueue<usize, ()>, begun: &mut VecDeque<_>, client: usize| {
            let size = is_known.then_some(clients[client].1);
            match queue.try_begin(client, size) {
                Some(grant) => begun.push_back(grant),
                None => drop(queue.enqueue(client, size, ())),
            }
        };
        for (client, (count, _)) in clients.iter().enumerate() {
            for _ in 0..*count {
                send(&mut queue, &mut begun, client);
            }
        }
        let mut served = vec![0; clients.len()];
        for _ in 0..20_000 {
            let grant = begun.pop_front().unwrap();
            let size = clients[grant.client].1;
            served[grant.client] += size + REQUEST_WEIGHT;
            queue.end(grant, Some(size));
            begun.extend(std::iter::from_fn(|| queue.begin_next()).map(|((), grant)| grant));
            send(&mut queue, &mut begun, grant.client);
            assert!(queue.in_flight < 2 * WINDOW + (300 << 10));
        }
        served
    }

    #[test]
    fn busy_clients_get_the_same_bytes_whatever_their_sizes_and_numbers() {
        for is_known in [true, false] {
            let served = serve(&[(200, 256 << 10), (20, 200 << 10), (500, 20 << 10)], is_known);
            let (least, most) = (served.iter().min().unwrap(), served.iter().max().unwrap());
            assert!(most * 10 < least * 12, "{served:?}");
        }
    }

    #[test]
    fn many_clients_with_one_large_request_each_get_no_more_than_a_busy_one() {
        let served = serve(&[[(500, 20 << 10)].as_slice(), &[(1, 256 << 10); 30]].concat(), true);
        assert!(served[1..].iter().all(|other| other * 10 < served[0] * 12), "{served:?}");
    }

    #[test]
    fn a_quiet_client_does_not_wait_even_if_no_request_ends() {
        let mut queue = FairQueue::new(WINDOW, 0);
        let flood: Vec<_> = std::iter::from_fn(|| queue.try_begin("flood", Some(100))).collect();
        let ticket = queue.enqueue("flood", Some(100), ());
        for _ in 0..1_000 {
            let grant = queue.try_begin("quiet", Some(100)).unwrap();
            queue.end(grant, None);
            assert!(queue.begin_next().is_none());
        }
        assert_eq!(queue.dequeue("flood", ticket), Some(()));
        for grant in flood {
            queue.end(grant, None);
        }
        assert!(queue.flows.is_empty() && queue.in_flight == 0);
    }
}
