//! What this machine can do without any broker: syncing, appending, checksums, loopback.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use clap::Args;
use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, memfd_create, sendfile};

use crate::figures::Figures;
use crate::latency::Latencies;
use crate::process::thread_cpu_time;
use crate::socket;

/// Bytes of a batch of 100 records of 1 KiB, about.
pub(crate) const BATCH_BYTES: usize = 100 << 10;
/// Bytes of the smallest append that is synced.
const SMALL_BYTES: usize = 4 << 10;
/// Bytes of an append with which the disk shows what it sustains: about what group commit syncs at once at full speed.
const LARGE_BYTES: usize = 4 << 20;
/// Bytes sent at once over loopback.
const SEND_BYTES: usize = 128 << 10;

const MIB: usize = 1 << 20;

/// Measure what this machine can do without a broker
#[derive(Debug, Clone, Args)]
pub(crate) struct Limits {
    /// Directory on the disk that a broker would use
    #[arg(long, default_value = "target/bench")]
    pub(crate) directory: PathBuf,
    /// Seconds per measurement
    #[arg(long, default_value_t = 2.0)]
    pub(crate) seconds: f64,
}

impl Limits {
    /// Measures.
    pub(crate) fn run(&self) -> Result<Figures> {
        let folder = crate::children::OwnFolder::data(&self.directory, "limits")?;
        let file = folder.path().join("file");
        let time = Duration::from_secs_f64(self.seconds);
        let mut figures = Figures::default();
        syncs(&mut figures, &file, time)?;
        appends(&mut figures, &file, time)?;
        checksums(&mut figures, time);
        loopback(&mut figures, time)?;
        request_answer(&mut figures, time)?;
        Ok(figures)
    }
}

/// Leaves the machine as every load is to find it: nothing left to write, and so many bytes of free memory touched a moment
/// ago. A virtual machine gives free pages back to its host, and a page cache that gets such ones fills at half the speed.
pub(crate) fn settle(memory_bytes: u64) {
    rustix::fs::sync();
    std::hint::black_box(vec![1_u8; (memory_bytes as usize).min(free_bytes() / 2)]);
}

fn free_bytes() -> usize {
    let system = rustix::system::sysinfo();
    system.freeram as usize * system.mem_unit as usize
}

/// Touches free memory like [`settle`], whose effect lasts only about two seconds. This lasts until the result is dropped,
/// because one page of each MiB stays allocated, and only whole free blocks of 2 MiB are returned to the host.
pub(crate) fn warm_free_memory(bytes: u64) -> Result<File> {
    let mut file = File::from(memfd_create("warm", MemfdFlags::CLOEXEC)?);
    let (block, blocks) = (vec![1; MIB], (bytes as usize).min(free_bytes() / 2) / MIB);
    (0..blocks).try_for_each(|_| file.write_all(&block))?;
    for index in 0..blocks {
        fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, (index * MIB) as u64, MIB as u64 - 1)?;
    }
    Ok(file)
}

/// Appends and syncs 1 MiB at a time, until the time is up or the file has `bytes_max`.
pub(crate) fn write_and_sync_loop(path: &Path, bytes_max: u64, time: Duration) -> Result<Figures> {
    let (mut file, bytes) = (File::create(path)?, random(MIB));
    settle(0);
    let (begun, mut written) = (Instant::now(), 0);
    while begun.elapsed() < time && written < bytes_max {
        file.write_all(&bytes)?;
        file.sync_data()?;
        written += MIB as u64;
    }
    let figures = Figures::of("mb_per_s", written as f64 / 1e6 / begun.elapsed().as_secs_f64());
    std::fs::remove_file(path)?;
    Ok(figures)
}

/// Sends a cached file of about `bytes` over loopback repeatedly, 1 MiB per call. With `is_on_request`, each call waits
/// for a request, as a fetch does.
pub(crate) fn sendfile_loop(path: &Path, bytes: u64, time: Duration, is_on_request: bool) -> Result<Figures> {
    let (mut file, batch) = (File::create_new(path)?, random(BATCH_BYTES));
    std::fs::remove_file(path)?;
    (0..bytes.div_ceil(BATCH_BYTES as u64)).try_for_each(|_| file.write_all(&batch))?;
    settle(0);
    let (mut sender, mut receiver) = loopback_pair()?;
    // It ends with an error when the receiver closes the connection.
    let sending = thread::spawn(move || -> Result<()> {
        for mut offset in (0..bytes - MIB as u64).step_by(MIB).cycle() {
            if is_on_request {
                sender.read_exact(&mut [0])?;
            }
            let mut remaining = MIB;
            while remaining > 0 {
                remaining -= sendfile(&sender, &file, Some(&mut offset), remaining)?;
            }
        }
        Ok(())
    });
    let (begun, mut received, mut scratch) = (Instant::now(), 0, vec![0; MIB]);
    while begun.elapsed() < time {
        if is_on_request {
            receiver.write_all(&[0])?;
        }
        socket::discard(&receiver, MIB, &mut scratch)?;
        received += MIB;
    }
    let figures = Figures::of("mb_per_s", received as f64 / 1e6 / begun.elapsed().as_secs_f64());
    drop(receiver);
    let _ = sending.join();
    Ok(figures)
}

fn random(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::fill(&mut bytes[..]);
    bytes
}

/// Append and fdatasync, growing the file or over blocks that fallocate has reserved.
fn syncs(figures: &mut Figures, path: &Path, time: Duration) -> Result<()> {
    let bytes = random(LARGE_BYTES);
    for (name, length, ahead) in [
        ("fdatasync_4_kib_append", SMALL_BYTES, None),
        ("fdatasync_4_kib_fallocated", SMALL_BYTES, Some(1 << 20)),
        ("fdatasync_100_kib_append", BATCH_BYTES, None),
        ("fdatasync_100_kib_fallocated", BATCH_BYTES, Some(16 << 20)),
        ("fdatasync_4_mib_fallocated", LARGE_BYTES, Some(16 << 20)),
    ] {
        let file = File::create(path)?;
        settle(1 << 30);
        let mut latencies = Latencies::default();
        let (begun, mut at, mut allocated) = (Instant::now(), 0, 0);
        while begun.elapsed() < time {
            if let Some(ahead) = ahead
                && at + length as u64 > allocated
            {
                fallocate(&file, FallocateFlags::empty(), allocated, ahead)?;
                allocated += ahead;
            }
            let one = Instant::now();
            file.write_all_at(&bytes[..length], at)?;
            file.sync_data()?;
            latencies.record(one.elapsed());
            at += length as u64;
        }
        let seconds = begun.elapsed().as_secs_f64();
        let summary = latencies.summary();
        figures.add(format!("{name}_p50_us"), summary.p50_us);
        figures.add(format!("{name}_p99_us"), summary.p99_us);
        figures.add(format!("{name}_mb_per_s"), at as f64 / 1e6 / seconds);
    }
    std::fs::remove_file(path)?;
    Ok(())
}

/// Append with checksum, no syncing: what accepting a batch costs at least.
fn appends(figures: &mut Figures, path: &Path, time: Duration) -> Result<()> {
    /// So that the page cache takes it all.
    const BYTES_MAX: u64 = 1 << 30;
    settle(BYTES_MAX);
    let bytes = random(BATCH_BYTES);
    let file = File::create(path)?;
    let (begun, cpu, mut at) = (Instant::now(), thread_cpu_time(), 0);
    while begun.elapsed() < time && at < BYTES_MAX {
        std::hint::black_box(crc32c::crc32c(&bytes));
        file.write_all_at(&bytes, at)?;
        at += bytes.len() as u64;
    }
    let cpu = thread_cpu_time().saturating_sub(cpu);
    figures.add("append_crc_100_kib_mb_per_s", at as f64 / 1e6 / begun.elapsed().as_secs_f64());
    figures.add("append_crc_100_kib_cpu_s_per_gb", cpu.as_secs_f64() / (at as f64 / 1e9));
    std::fs::remove_file(path)?;
    Ok(())
}

fn checksums(figures: &mut Figures, time: Duration) {
    let bytes = random(BATCH_BYTES);
    let (begun, mut done) = (Instant::now(), 0);
    while begun.elapsed() < time / 4 {
        std::hint::black_box(crc32c::crc32c(std::hint::black_box(&bytes)));
        done += bytes.len();
    }
    figures.add("crc_100_kib_mb_per_s", done as f64 / 1e6 / begun.elapsed().as_secs_f64());
}

/// Both ends of a loopback connection.
fn loopback_pair() -> Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let one = TcpStream::connect(listener.local_addr()?)?;
    let (other, _) = listener.accept()?;
    one.set_nodelay(true)?;
    other.set_nodelay(true)?;
    Ok((one, other))
}

fn loopback(figures: &mut Figures, time: Duration) -> Result<()> {
    let (mut sender, receiver) = loopback_pair()?;
    let dropper = thread::spawn(move || {
        let mut scratch = vec![0; 1 << 20];
        // Ends when the sender has closed its end.
        while socket::discard(&receiver, SEND_BYTES, &mut scratch).is_ok() {}
        thread_cpu_time()
    });
    let bytes = random(SEND_BYTES);
    let (begun, cpu, mut sent) = (Instant::now(), thread_cpu_time(), 0);
    while begun.elapsed() < time {
        sender.write_all(&bytes)?;
        sent += bytes.len();
    }
    let seconds = begun.elapsed().as_secs_f64();
    let cpu = thread_cpu_time().saturating_sub(cpu);
    drop(sender);
    let received_cpu = dropper.join().map_err(|_| anyhow!("the receiving thread panicked"))?;
    let gigabytes = sent as f64 / 1e9;
    figures.add("loopback_128_kib_mb_per_s", gigabytes * 1e3 / seconds);
    figures.add("loopback_128_kib_send_cpu_s_per_gb", cpu.as_secs_f64() / gigabytes);
    figures.add("loopback_128_kib_receive_cpu_s_per_gb", received_cpu.as_secs_f64() / gigabytes);
    Ok(())
}

/// 1 KiB there, 100 bytes back, between two threads: nearly all of it is waking a core.
fn request_answer(figures: &mut Figures, time: Duration) -> Result<()> {
    let (mut client, mut server) = loopback_pair()?;
    let answering = thread::spawn(move || {
        let mut request = [0; 1024];
        while server.read_exact(&mut request).is_ok() && server.write_all(&request[..100]).is_ok() {}
    });
    let (request, mut answer) = ([1; 1024], [0; 100]);
    let mut latencies = Latencies::default();
    let begun = Instant::now();
    while begun.elapsed() < time {
        let one = Instant::now();
        client.write_all(&request)?;
        client.read_exact(&mut answer)?;
        latencies.record(one.elapsed());
    }
    drop(client);
    answering.join().map_err(|_| anyhow!("the responding thread panicked"))?;
    let summary = latencies.summary();
    figures.add("request_answer_p50_us", summary.p50_us);
    figures.add("request_answer_p99_us", summary.p99_us);
    Ok(())
}
