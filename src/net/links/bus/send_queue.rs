//! The messages that wait for one connection of the cluster bus.
//!
//! Heartbeats, votes and the other control messages go before published messages. The queues of all connections share
//! the batches of published messages, and the header of each message is chosen when it is written.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use crate::base::memory::Gauge;
use crate::cluster::published::{LIGHT_BYTES_MIN, Published, PublishedHeader};
use crate::engine::cluster::bus_outbox::Batch;

/// Small messages are joined until a write has this size.
pub const WRITE_BYTES: usize = 64 << 10;
/// Memory that a control message needs in the queue, apart from its bytes.
const CONTROL_OVERHEAD_BYTES: usize = 64;
/// A connection is stalled if its socket accepts nothing for this number of ticks. Ticks do not pass while this process
/// is paused, unlike the clock.
const STALL_TICKS: u32 = 20;

#[derive(Default)]
pub struct SendQueue {
    control: VecDeque<Arc<Vec<u8>>>,
    control_bytes: usize,
    batches: VecDeque<Rc<Batch>>,
    batch_bytes: usize,
    /// Start of the next message in the first batch.
    position: usize,
    /// Bytes that [`SendQueue::take`] has returned, and that the socket has not accepted yet.
    writing_bytes: usize,
    idle_ticks: u32,
}

/// The bytes of the next write: `joined`, and then the texts of a long message, which are not copied.
#[derive(Default)]
pub struct Output {
    joined: Vec<u8>,
    long_texts: Option<(Rc<Batch>, Range<usize>)>,
    gauge: Gauge,
}

impl Output {
    pub fn parts(&self) -> [&[u8]; 2] {
        [&self.joined, self.long_texts.as_ref().map_or(&[], |(batch, range)| &batch.bytes()[range.clone()])]
    }
}

impl SendQueue {
    pub fn push_control(&mut self, message: Arc<Vec<u8>>) {
        self.control_bytes += message.len() + CONTROL_OVERHEAD_BYTES;
        self.control.push_back(message);
    }

    pub fn push_batch(&mut self, batch: Rc<Batch>) {
        self.batch_bytes += batch.memory_bytes();
        self.batches.push_back(batch);
    }

    pub fn control_bytes(&self) -> usize {
        self.control_bytes
    }

    /// Returns the memory of everything that is not sent yet.
    pub fn bytes(&self) -> usize {
        self.control_bytes + self.batch_bytes + self.writing_bytes
    }

    pub fn has_published(&self) -> bool {
        !self.batches.is_empty()
    }

    /// Returns the number of published messages in the queue.
    pub fn published_count(&self) -> u64 {
        let taken =
            self.batches.front().map_or(0, |first| Published::read_all_light(&first.bytes()[..self.position]).count());
        self.batches.iter().map(|batch| batch.count).sum::<u64>() - taken as u64
    }

    pub fn tick(&mut self) {
        self.idle_ticks = if self.writing_bytes > 0 { self.idle_ticks.saturating_add(1) } else { 0 };
    }

    pub fn is_stalled(&self) -> bool {
        self.idle_ticks >= STALL_TICKS
    }

    /// Records that the socket has accepted a part of the output.
    pub fn on_written(&mut self, count: usize) {
        self.writing_bytes -= count;
        self.idle_ticks = 0;
    }

    /// Removes the next messages, and returns their bytes. Without a `header`, published messages stay in the queue.
    pub fn take(&mut self, header: Option<&PublishedHeader>) -> Option<Output> {
        assert_eq!(self.writing_bytes, 0, "the last output must be written first");
        let mut output = Output::default();
        while output.joined.len() < WRITE_BYTES
            && let Some(message) = self.control.pop_front()
        {
            self.control_bytes -= message.len() + CONTROL_OVERHEAD_BYTES;
            output.joined.extend_from_slice(&message);
        }
        if let Some(header) = header {
            self.take_published(header, &mut output);
        }
        output.gauge.set(output.joined.capacity() as u64);
        self.writing_bytes = output.parts().iter().map(|part| part.len()).sum();
        (self.writing_bytes > 0).then_some(output)
    }

    fn take_published(&mut self, header: &PublishedHeader, output: &mut Output) {
        while output.joined.len() < WRITE_BYTES
            && output.long_texts.is_none()
            && let Some(batch) = self.batches.front()
        {
            let rest = &batch.bytes()[self.position..];
            if matches!(header, PublishedHeader::Light) && rest.len() <= WRITE_BYTES {
                output.joined.extend_from_slice(rest);
                self.position += rest.len();
            } else {
                let published = Published::read_light(rest).expect("a batch has only valid messages");
                let texts = self.position + LIGHT_BYTES_MIN..self.position + published.light_len();
                self.position = texts.end;
                header.write(&published, &mut output.joined);
                match texts.len() > WRITE_BYTES {
                    true => output.long_texts = Some((batch.clone(), texts)),
                    false => output.joined.extend_from_slice(&batch.bytes()[texts]),
                }
            }
            if self.position == batch.bytes().len() {
                self.batch_bytes -= batch.memory_bytes();
                self.position = 0;
                self.batches.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::wire::HEADER_BYTES;

    fn batch(count: usize, message: &[u8]) -> Rc<Batch> {
        let mut batch = Batch::new(false);
        (0..count).for_each(|_| batch.push(&Published { channel: b"c", message, is_sharded: false }));
        Rc::new(batch)
    }

    fn write(queue: &mut SendQueue, header: &PublishedHeader) -> Option<Vec<u8>> {
        let bytes = queue.take(Some(header))?.parts().concat();
        queue.on_written(bytes.len());
        Some(bytes)
    }

    #[test]
    fn many_messages_need_few_writes_and_keep_their_order() {
        let batches = [batch(1000, b"a"), batch(1, b""), batch(1, &[b'x'; 3 * WRITE_BYTES]), batch(1000, b"b")];
        let mut queue = SendQueue::default();
        batches.iter().for_each(|batch| queue.push_batch(batch.clone()));
        let writes: Vec<Vec<u8>> = std::iter::from_fn(|| write(&mut queue, &PublishedHeader::Light)).collect();
        assert_eq!((writes.len(), queue.bytes()), (2, 0));
        assert!(writes.concat() == batches.each_ref().map(|batch| batch.bytes()).concat());
    }

    #[test]
    fn a_control_message_goes_before_the_backlog() {
        let (mut queue, header) = (SendQueue::default(), PublishedHeader::Full(vec![0; HEADER_BYTES]));
        queue.push_batch(batch(1000, b"a"));
        let message_bytes = HEADER_BYTES + 8 + 2;
        let written = write(&mut queue, &header).expect("some messages").len();
        assert_eq!(written, WRITE_BYTES.next_multiple_of(message_bytes));
        assert_eq!(queue.published_count(), 1000 - (written / message_bytes) as u64);
        queue.push_control(Arc::new(b"vote".to_vec()));
        assert!(write(&mut queue, &header).expect("the vote").starts_with(b"vote"));
    }

    #[test]
    fn only_a_socket_without_progress_is_stalled() {
        let mut queue = SendQueue::default();
        let mut is_stalled_after = |ticks: u32, change: fn(&mut SendQueue)| {
            change(&mut queue);
            (0..ticks).for_each(|_| queue.tick());
            queue.is_stalled()
        };
        assert!(!is_stalled_after(STALL_TICKS, |queue| queue.push_batch(batch(1, b"a"))));
        assert!(!is_stalled_after(STALL_TICKS - 1, |queue| drop(queue.take(Some(&PublishedHeader::Light)))));
        assert!(!is_stalled_after(STALL_TICKS - 1, |queue| queue.on_written(1)));
        assert!(is_stalled_after(1, |_| ()));
    }
}
