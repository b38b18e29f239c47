//! A network cable that delays its frames. Not every kernel has `netem`, so this is a pair of TAP
//! devices with a thread for each direction.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;

/// More than the devices' MTU, with all headers.
const FRAME_MAX: usize = 2_048;

/// Linux's `struct ifreq`, as far as `TUNSETIFF` reads it.
#[repr(C, align(8))]
struct InterfaceRequest {
    name: [u8; libc::IFNAMSIZ],
    flags: libc::c_short,
    rest: [u8; 22],
}

/// Creates a TAP device in the calling thread's namespace. It lasts until the file is closed.
pub(super) fn tap(name: &str) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .write(true)
        .open("/dev/net/tun")?;
    let mut request = InterfaceRequest {
        name: [0; libc::IFNAMSIZ],
        flags: (libc::IFF_TAP | libc::IFF_NO_PI) as libc::c_short,
        rest: [0; 22],
    };
    (&mut request.name[..libc::IFNAMSIZ - 1]).write_all(name.as_bytes())?;
    // SAFETY: the request is as large as `struct ifreq`, and outlives the call.
    #[expect(unsafe_code, reason = "rustix has no function for this request")]
    let result = unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(file)
}

/// Passes each frame on after the time that `delay_of` gives for it, until the device `from` is
/// deleted.
pub(super) fn forward(
    from: &File,
    to: &File,
    delay_of: impl Fn(&[u8]) -> Duration + Send + 'static,
) -> io::Result<()> {
    let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
    std::thread::Builder::new().spawn(move || -> io::Result<()> {
        let mut waiting = VecDeque::<(Instant, Vec<u8>)>::new();
        loop {
            while let Some((_, frame)) = waiting.pop_front_if(|(due, _)| *due <= Instant::now()) {
                let _lost_while_the_link_is_down = to.write(&frame);
            }
            let pause = waiting
                .front()
                .map(|(due, _)| due.saturating_duration_since(Instant::now()));
            let pause = pause.and_then(|pause| Timespec::try_from(pause).ok());
            if retry_on_intr(|| poll(&mut [PollFd::new(&from, PollFlags::IN)], pause.as_ref()))? > 0
            {
                let mut frame = vec![0; FRAME_MAX];
                let length = from.read(&mut frame)?;
                frame.truncate(length);
                let due = Instant::now() + delay_of(&frame);
                waiting.insert(
                    waiting.partition_point(|(other, _)| *other <= due),
                    (due, frame),
                );
            }
        }
    })?;
    Ok(())
}
