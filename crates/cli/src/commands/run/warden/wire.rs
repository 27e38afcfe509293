//! The warden's protocol: nine-byte frames, a tag and a `u64`, over a socket pair.
//!
//! [`Wire`] buffers its writes, so a suspended peer cannot block the sender.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream as BlockingStream;

use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recv, recvmsg, sendmsg,
};
use tokio::net::UnixStream;

use crate::sys::clock::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// To the warden: the end of the lock's validity. The first one carries the user's standard
    /// input and, for PostgreSQL, a copy of the session's socket to keep open.
    Deadline(Instant),
    /// To the warden: the terminal is set up; execute COMMAND.
    Go,
    /// To the warden: move to a session of its own.
    LeaveSession,
    /// To the launcher: execute COMMAND before this time. The first one carries standard input.
    Start(Instant),
    /// To the warden: pass this signal to COMMAND or its process group.
    Forward(i32),
    /// To the warden: the shared process group got this signal; pass it on if COMMAND has left that.
    ForwardIfMoved(i32),
    /// From the warden: COMMAND has left processes running, and all its signals are reported.
    Outlived,
    /// From the warden: processes that outlived COMMAND are being terminated. Those it knows follow.
    Leftovers,
    /// From the warden: the PID of one of them.
    Leftover(i32),
    /// From the warden: the next bytes of that one's name, padded with zeros.
    Name([u8; 8]),
    /// To the warden: terminate the process tree.
    End,
    /// From the warden: the launcher awaits `Go`. Its PID becomes COMMAND's PID.
    Ready(i32),
    /// From the warden: COMMAND was stopped by this signal.
    Stopped(i32),
    /// From the warden: COMMAND or its process group was sent this terminating signal.
    Signaled(i32),
    /// From the warden: COMMAND was resumed.
    Continued,
    /// From the warden: TERM was sent at the deadline (0), on request (1), or after COMMAND exited
    /// (2).
    Ending(i32),
    /// From the warden: COMMAND's exit status.
    Exited(i32),
    /// From the warden: this signal ended COMMAND.
    Killed(i32),
    /// From the launcher, through the warden: exec failed with this errno.
    NotExecuted(i32),
    /// From the launcher: it missed the start deadline and needs a later one.
    TooLate,
    /// From the launcher: it is about to exec.
    Starting,
    /// From the warden: the launcher exited before exec. Its status follows.
    NotStarted,
    /// The warden's last message: the process tree was gone by this time.
    Over(Instant),
}

/// The length of a frame.
const FRAME: usize = 9;

impl Message {
    fn encode(self) -> [u8; FRAME] {
        let signed = |number: i32| u64::from(number.unsigned_abs());
        let (tag, value) = match self {
            Message::Deadline(instant) => (b'D', instant.as_nanos()),
            Message::Go => (b'G', 0),
            Message::LeaveSession => (b'H', 0),
            Message::Start(instant) => (b'L', instant.as_nanos()),
            Message::Forward(number) => (b'F', signed(number)),
            Message::ForwardIfMoved(number) => (b'M', signed(number)),
            Message::Outlived => (b'V', 0),
            Message::Leftovers => (b'A', 0),
            Message::Leftover(pid) => (b'I', signed(pid)),
            Message::Name(bytes) => (b'J', u64::from_le_bytes(bytes)),
            Message::End => (b'E', 0),
            Message::Ready(pid) => (b'R', signed(pid)),
            Message::Stopped(number) => (b'S', signed(number)),
            Message::Signaled(number) => (b'W', signed(number)),
            Message::Continued => (b'C', 0),
            Message::Ending(why) => (b'T', signed(why)),
            Message::Exited(status) => (b'X', signed(status)),
            Message::Killed(number) => (b'K', signed(number)),
            Message::NotExecuted(errno) => (b'N', signed(errno)),
            Message::TooLate => (b'P', 0),
            Message::Starting => (b'B', 0),
            Message::NotStarted => (b'U', 0),
            Message::Over(instant) => (b'O', instant.as_nanos()),
        };
        let mut frame = [tag; FRAME];
        frame[1..].copy_from_slice(&value.to_le_bytes());
        frame
    }

    fn decode(frame: [u8; FRAME]) -> Option<Self> {
        let [tag, value @ ..] = frame;
        let value = u64::from_le_bytes(value);
        let number = i32::try_from(value).ok();
        Some(match tag {
            b'D' => Message::Deadline(Instant::from_nanos(value)),
            b'G' => Message::Go,
            b'H' => Message::LeaveSession,
            b'L' => Message::Start(Instant::from_nanos(value)),
            b'F' => Message::Forward(number?),
            b'M' => Message::ForwardIfMoved(number?),
            b'V' => Message::Outlived,
            b'A' => Message::Leftovers,
            b'I' => Message::Leftover(number?),
            b'J' => Message::Name(value.to_le_bytes()),
            b'E' => Message::End,
            b'R' => Message::Ready(number?),
            b'S' => Message::Stopped(number?),
            b'W' => Message::Signaled(number?),
            b'C' => Message::Continued,
            b'T' => Message::Ending(number?),
            b'X' => Message::Exited(number?),
            b'K' => Message::Killed(number?),
            b'N' => Message::NotExecuted(number?),
            b'P' => Message::TooLate,
            b'B' => Message::Starting,
            b'U' => Message::NotStarted,
            b'O' => Message::Over(Instant::from_nanos(value)),
            _ => return None,
        })
    }
}

/// The async end of a socket.
#[derive(Debug)]
pub(super) struct Wire {
    stream: UnixStream,
    received: VecDeque<u8>,
    /// Write buffer, flushed by [`Wire::next`].
    unsent: VecDeque<u8>,
}

impl Wire {
    pub(super) fn new(stream: BlockingStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        Ok(Wire {
            stream: UnixStream::from_std(stream)?,
            received: VecDeque::new(),
            unsent: VecDeque::new(),
        })
    }

    /// Sends without blocking. [`Wire::next`] detects a closed peer.
    pub(super) fn send(&mut self, message: Message) {
        self.unsent.extend(message.encode());
        self.flush();
    }

    /// Receives the next message; `None` once the peer is gone.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Message> {
        loop {
            if let Some(message) = self.take()? {
                return Some(message);
            }
            if self.unsent.is_empty() {
                self.stream.readable().await.ok()?;
            } else {
                self.stream
                    .ready(tokio::io::Interest::READABLE | tokio::io::Interest::WRITABLE)
                    .await
                    .ok()?;
                self.flush();
            }
            let mut bytes = [0; 16 * FRAME];
            match self.stream.try_read(&mut bytes) {
                Ok(0) => return None,
                Ok(length) => self.received.extend(bytes.iter().take(length)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return None,
            }
        }
    }

    /// Non-blocking [`Wire::next`]: `None` if nothing has arrived, `Some(None)` if the peer is gone.
    ///
    /// Reads the socket directly, because the runtime's readiness state may be stale.
    pub(super) fn try_next(&mut self) -> Option<Option<Message>> {
        loop {
            match self.take() {
                Some(None) => {}
                Some(Some(message)) => return Some(Some(message)),
                None => return Some(None),
            }
            let mut bytes = [0; 16 * FRAME];
            match recv(&self.stream, &mut bytes, RecvFlags::DONTWAIT) {
                Ok((_, 0)) => return Some(None),
                Ok((_, length)) => self.received.extend(bytes.iter().take(length)),
                Err(Errno::AGAIN) => return None,
                Err(Errno::INTR) => {}
                Err(_) => return Some(None),
            }
        }
    }

    /// Waits until the peer has been sent everything, or is gone.
    pub(super) async fn drain(&mut self) {
        while !self.unsent.is_empty() && self.stream.writable().await.is_ok() {
            self.flush();
        }
    }

    /// Decodes a buffered frame: `Some(None)` if it is incomplete, `None` if it is invalid.
    fn take(&mut self) -> Option<Option<Message>> {
        if self.received.len() < FRAME {
            return Some(None);
        }
        let mut frame = [0; FRAME];
        for (byte, received) in frame.iter_mut().zip(self.received.drain(..FRAME)) {
            *byte = received;
        }
        Message::decode(frame).map(Some)
    }

    fn flush(&mut self) {
        while !self.unsent.is_empty() {
            let (bytes, _) = self.unsent.as_slices();
            match self.stream.try_write(bytes) {
                Ok(0) => self.unsent.clear(),
                Ok(length) => drop(self.unsent.drain(..length)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                // The peer is gone; `next` sees it too.
                Err(_) => self.unsent.clear(),
            }
        }
    }
}

/// Blocking send with one file descriptor.
pub(super) fn send_with_fd(
    stream: &BlockingStream,
    message: Message,
    file: impl AsFd,
) -> io::Result<()> {
    send_with_fds(stream, message, &[file.as_fd()])
}

/// Blocking send with one or two file descriptors.
pub(super) fn send_with_fds(
    stream: &BlockingStream,
    message: Message,
    files: &[BorrowedFd<'_>],
) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    if !ancillary.push(SendAncillaryMessage::ScmRights(files)) {
        return Err(io::Error::other("no room for a file descriptor"));
    }
    let sent = sendmsg(
        stream,
        &[IoSlice::new(&message.encode())],
        &mut ancillary,
        SendFlags::empty(),
    )?;
    if sent == FRAME {
        Ok(())
    } else {
        Err(io::Error::from(ErrorKind::WriteZero))
    }
}

/// Blocking receive with one file descriptor.
pub(super) fn receive_with_fd(stream: &BlockingStream) -> io::Result<(Message, OwnedFd)> {
    receive_with_fds(stream).map(|(message, file, _)| (message, file))
}

/// Blocking receive with one or two file descriptors.
pub(super) fn receive_with_fds(
    stream: &BlockingStream,
) -> io::Result<(Message, OwnedFd, Option<OwnedFd>)> {
    let mut frame = [0; FRAME];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(
        stream,
        &mut [IoSliceMut::new(&mut frame)],
        &mut ancillary,
        RecvFlags::empty(),
    )?;
    let files = ancillary.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => Some((files.next()?, files.next())),
        _ => None,
    });
    match (files, Message::decode(frame)) {
        (Some((file, second)), Some(message)) if received.bytes == FRAME => {
            // No fork can race with this, because the process has one thread.
            for file in [&file].into_iter().chain(&second) {
                fcntl_setfd(file, FdFlags::CLOEXEC)?;
            }
            Ok((message, file, second))
        }
        _ => Err(io::Error::from(ErrorKind::UnexpectedEof)),
    }
}

/// Blocking receive.
pub(super) fn receive(mut stream: &BlockingStream) -> io::Result<Message> {
    let mut frame = [0; FRAME];
    io::Read::read_exact(&mut stream, &mut frame)?;
    Message::decode(frame).ok_or_else(|| ErrorKind::InvalidData.into())
}

/// Blocking send.
pub(super) fn send(mut stream: &BlockingStream, message: Message) -> io::Result<()> {
    io::Write::write_all(&mut stream, &message.encode())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_survives_the_wire() {
        let messages = [
            Message::Deadline(Instant::from_nanos(u64::MAX)),
            Message::Go,
            Message::Forward(10),
            Message::ForwardIfMoved(2),
            Message::LeaveSession,
            Message::Outlived,
            Message::Leftovers,
            Message::Leftover(7),
            Message::Name(*b"ssh-agen"),
            Message::End,
            Message::Ready(i32::MAX),
            Message::Stopped(20),
            Message::Signaled(2),
            Message::Continued,
            Message::Ending(1),
            Message::Exited(255),
            Message::Killed(9),
            Message::NotExecuted(13),
            Message::Start(Instant::from_nanos(1)),
            Message::TooLate,
            Message::Starting,
            Message::NotStarted,
            Message::Over(Instant::from_nanos(2)),
        ];
        for message in messages {
            assert_eq!(Message::decode(message.encode()), Some(message));
        }
        assert_eq!(Message::decode([b'?'; FRAME]), None);
    }

    /// Every frame is either rejected or round-trips.
    #[test]
    fn decoding_and_encoding_agree() {
        let largest = u64::try_from(i32::MAX).unwrap();
        for tag in 0..=u8::MAX {
            for value in [0, 1, largest, largest + 1, u64::MAX] {
                let mut frame = [tag; FRAME];
                frame[1..].copy_from_slice(&value.to_le_bytes());
                let Some(message) = Message::decode(frame) else {
                    continue;
                };
                let again = message.encode();
                assert!(
                    again == frame || again[1..] == [0; FRAME - 1],
                    "{message:?}"
                );
                assert_eq!(Message::decode(again), Some(message));
            }
        }
    }
}
