//! Baseline machine speed, used to distinguish hardware differences from build differences.

use std::fs::File;
use std::io::Write;
use std::net::UdpSocket;
use std::thread;
use std::time::{Duration, Instant};

use crate::cpu;
use crate::failure::Failure;

/// Number of samples per measurement; the median is reported.
const ROUNDS: usize = 2_001;

/// A packet the size of a small request.
const PACKET: [u8; 100] = [7; 100];

/// A write the size of a small commit.
const BLOCK: [u8; 4096] = [7; 4096];

/// Prints a description of the machine and the latency of each step a durable request waits for.
pub fn measure() -> Result<(), Failure> {
    let (round_trip, sync) = (round_trip()?, sync()?);
    println!("machine   {}", cpu::machine());
    println!(
        "          UDP round trip between threads {:.0} us, 4 KiB fsync {:.0} us",
        round_trip.as_secs_f64() * 1e6,
        sync.as_secs_f64() * 1e6
    );
    Ok(())
}

/// Measures a loopback round trip. Each direction costs two system calls and a thread wakeup.
fn round_trip() -> Result<Duration, Failure> {
    let (here, there) = (UdpSocket::bind("127.0.0.1:0")?, UdpSocket::bind("127.0.0.1:0")?);
    here.connect(there.local_addr()?)?;
    there.connect(here.local_addr()?)?;
    // Loopback should not drop packets that fit its buffer; time out if it does.
    for socket in [&here, &there] {
        socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    }
    let echo = thread::spawn(move || -> std::io::Result<()> {
        let mut packet = PACKET;
        for _ in 0..ROUNDS {
            let bytes = there.recv(&mut packet)?;
            there.send(&packet[..bytes])?;
        }
        Ok(())
    });
    let mut packet = PACKET;
    let median = median(|| {
        here.send(&PACKET)?;
        here.recv(&mut packet)?;
        Ok(())
    })?;
    echo.join().map_err(|_| "the echo failed")??;
    Ok(median)
}

/// Measures fsync in the temporary directory, which the other benchmarks also use.
fn sync() -> Result<Duration, Failure> {
    let directory = tempfile::tempdir()?;
    let mut file = File::create(directory.path().join("synced"))?;
    median(|| {
        file.write_all(&BLOCK)?;
        file.sync_data()?;
        Ok(())
    })
}

fn median(mut once: impl FnMut() -> Result<(), Failure>) -> Result<Duration, Failure> {
    let mut times = Vec::with_capacity(ROUNDS);
    for _ in 0..ROUNDS {
        let begun = Instant::now();
        once()?;
        times.push(begun.elapsed());
    }
    times.sort();
    Ok(times[ROUNDS / 2])
}
