//! Disk with a volatile cache: a power cut loses every write that was not followed by a flush.
//!
//! It exists only in memory. Sizes and offsets are in bytes. Copies share equal blocks.

use std::sync::Arc;

use rpc_core::random::SeededRandom;

/// Unit that a disk writes completely or not at all.
const SECTOR_SIZE: usize = 512;
/// Unit that copies of a disk share.
const BLOCK_SIZE: usize = 4_096;

/// Contents of a disk. Cheap to copy.
#[derive(Clone)]
pub struct Image {
    /// `None` is a block of zeros.
    blocks: Vec<Option<Arc<[u8; BLOCK_SIZE]>>>,
}

impl Image {
    /// Creates a disk of zeros. `size` is rounded up to whole blocks.
    pub fn new(size: u64) -> Self {
        Self { blocks: vec![None; size.div_ceil(BLOCK_SIZE as u64) as usize] }
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        (self.blocks.len() * BLOCK_SIZE) as u64
    }

    /// Reads up to `length` bytes at `offset`, fewer at the end of the disk.
    pub fn read(&self, offset: u64, length: usize) -> Vec<u8> {
        let end = self.size().min(offset.saturating_add(length as u64));
        let mut bytes = vec![0; end.saturating_sub(offset) as usize];
        for_each_part(offset, bytes.len(), BLOCK_SIZE, |block, from, part| {
            if let Some(Some(content)) = self.blocks.get(block) {
                let length = part.len();
                bytes[part].copy_from_slice(&content[from..from + length]);
            }
        });
        bytes
    }

    /// Writes the bytes that fit on the disk.
    fn write(&mut self, offset: u64, bytes: &[u8]) {
        for_each_part(offset, bytes.len(), BLOCK_SIZE, |block, from, part| {
            if let Some(content) = self.blocks.get_mut(block) {
                let content = content.get_or_insert_with(|| Arc::new([0; BLOCK_SIZE]));
                Arc::make_mut(content)[from..from + part.len()].copy_from_slice(&bytes[part]);
            }
        });
    }
}

/// Splits `length` bytes at `offset` at multiples of `unit`. Passes for each part the number of the unit, the
/// position in it, and the range of the bytes.
fn for_each_part(
    offset: u64,
    length: usize,
    unit: usize,
    mut each: impl FnMut(usize, usize, std::ops::Range<usize>),
) {
    let mut start = 0;
    while start < length {
        let position = offset as usize + start;
        let size = (unit - position % unit).min(length - start);
        each(position / unit, position % unit, start..start + size);
        start += size;
    }
}

/// Disk with a volatile cache.
pub struct VolatileDisk {
    durable: Image,
    /// Contents as seen by reads.
    current: Image,
    /// Writes since the last flush.
    volatile: Vec<(u64, Box<[u8]>)>,
    /// Set after the power cut: all writes fail.
    is_dead: bool,
    /// Number of writes and flushes.
    operation_count: u64,
    /// Number of operations before the power is cut; `None` for no limit.
    operation_count_max: Option<u64>,
    flush_count: u64,
    flush_cut: Option<FlushCut>,
    /// Bytes by which the next write that fails is recognized.
    failing: Option<&'static [u8]>,
}

/// Power cut that comes instead of a flush, when the cache is at its fullest. Either condition suffices.
#[derive(Clone, Copy, Debug)]
pub(super) struct FlushCut {
    /// The cache holds this many bytes.
    pub(super) cached: u64,
    /// This many more bytes were written.
    pub(super) written: u64,
}

impl VolatileDisk {
    /// Creates a disk with the contents of `image`.
    pub fn new(image: Image) -> Self {
        Self {
            durable: image.clone(),
            current: image,
            volatile: Vec::new(),
            is_dead: false,
            operation_count: 0,
            operation_count_max: None,
            flush_count: 0,
            flush_cut: None,
            failing: None,
        }
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        self.current.size()
    }

    /// Returns whether the disk has power and accepts writes.
    pub fn has_power(&self) -> bool {
        !self.is_dead
    }

    /// Returns the number of writes and flushes that succeeded.
    pub fn operation_count(&self) -> u64 {
        self.operation_count
    }

    /// Cuts the power after `count` more writes and flushes: the next one fails.
    pub fn lose_power_after(&mut self, count: u64) {
        self.operation_count_max = Some(self.operation_count + count);
    }

    /// Cuts the power at the first flush that meets a condition of `cut`.
    pub(super) fn lose_power_at_flush(&mut self, cut: FlushCut) {
        self.flush_cut = Some(cut);
    }

    /// Makes the next write fail that has `content` near its start. The disk works again afterwards.
    pub(super) fn fail_write_of(&mut self, content: &'static [u8]) {
        self.failing = Some(content);
    }

    /// Returns whether the write for [`Self::fail_write_of`] has not come yet.
    pub(super) fn awaits_failure(&self) -> bool {
        self.failing.is_some()
    }

    /// Returns whether these bytes are the write that fails. Only one does.
    pub(super) fn take_failure(&mut self, bytes: &[u8]) -> bool {
        let start = &bytes[..bytes.len().min(SECTOR_SIZE)];
        self.failing.take_if(|content| start.windows(content.len()).any(|part| part == *content)).is_some()
    }

    /// Returns the number of bytes written since the last flush.
    pub(super) fn cached_size(&self) -> u64 {
        self.volatile.iter().map(|(_, bytes)| bytes.len() as u64).sum()
    }

    /// Returns the number of flushes.
    pub fn flush_count(&self) -> u64 {
        self.flush_count
    }

    /// Reads up to `length` bytes at `offset`.
    pub fn read(&self, offset: u64, length: usize) -> Vec<u8> {
        self.current.read(offset, length)
    }

    /// Writes to the cache.
    ///
    /// # Errors
    /// Fails if the power was cut.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), NoPower> {
        self.begin_operation()?;
        self.current.write(offset, bytes);
        self.volatile.push((offset, bytes.into()));
        if let Some(cut) = &mut self.flush_cut {
            cut.written = cut.written.saturating_sub(bytes.len() as u64);
        }
        Ok(())
    }

    /// Makes all previous writes durable.
    ///
    /// # Errors
    /// Fails if the power was cut. A false success would let the caller acknowledge data that is lost.
    pub fn flush(&mut self) -> Result<(), NoPower> {
        self.is_dead |=
            self.flush_cut.is_some_and(|cut| cut.written == 0 || self.cached_size() >= cut.cached);
        self.begin_operation()?;
        self.flush_count += 1;
        for (offset, bytes) in self.volatile.drain(..) {
            self.durable.write(offset, &bytes);
        }
        Ok(())
    }

    fn begin_operation(&mut self) -> Result<(), NoPower> {
        self.is_dead |= self.operation_count_max == Some(self.operation_count);
        if self.is_dead {
            return Err(NoPower);
        }
        self.operation_count += 1;
        Ok(())
    }

    /// Cuts the power, if it is still on, and returns what remains. Flushed data remains. Of the rest, each
    /// sector remains or not, depending on `survival` and chance, in any combination: an older write to a
    /// sector may have reached the disk and a newer one not.
    pub fn cut(&mut self, survival: Survival, random: &mut SeededRandom) -> Image {
        self.is_dead = true;
        let mut image = self.durable.clone();
        for (offset, bytes) in &self.volatile {
            for_each_part(*offset, bytes.len(), survival.unit(), |unit, from, part| {
                if survival.reaches(random) {
                    image.write((unit * survival.unit() + from) as u64, &bytes[part]);
                }
            });
        }
        image
    }
}

/// The disk has no power.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoPower;

/// Part of the cache that reaches the disk in a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survival {
    /// Nothing.
    None,
    /// Everything, as if only the process had been killed.
    All,
    /// Each sector with this probability, in millionths. Writes can be torn.
    Sectors(u32),
    /// Each block with this probability, in millionths.
    Blocks(u32),
}

impl Survival {
    /// Draws one of the variants.
    pub fn draw(random: &mut SeededRandom) -> Self {
        let share = [20_000, 300_000, 700_000, 980_000][random.below(4) as usize];
        match random.below(8) {
            0..3 => Self::None,
            3 => Self::All,
            4 | 5 => Self::Sectors(share),
            _ => Self::Blocks(share),
        }
    }

    fn unit(self) -> usize {
        if matches!(self, Self::Sectors(_)) { SECTOR_SIZE } else { BLOCK_SIZE }
    }

    fn reaches(self, random: &mut SeededRandom) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Sectors(share) | Self::Blocks(share) => random.chance(share),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk() -> VolatileDisk {
        let mut disk = VolatileDisk::new(Image::new(100_000));
        disk.write(1_000, &[1; 6_000]).unwrap();
        disk.flush().unwrap();
        disk.write(3_000, &[2; 6_000]).unwrap();
        disk
    }

    #[test]
    fn reads_see_the_cache_and_stop_at_the_end() {
        let disk = disk();
        assert_eq!(disk.size(), 102_400);
        assert_eq!(disk.read(2_999, 2), [1, 2]);
        assert_eq!(disk.read(102_398, 10), [0, 0]);
        assert_eq!(disk.read(200_000, 10), [0; 0]);
    }

    #[test]
    fn a_cut_keeps_what_was_flushed_and_loses_the_rest() {
        let image = disk().cut(Survival::None, &mut SeededRandom::new(1));
        assert_eq!(image.read(0, 10_000), [vec![0; 1_000], vec![1; 6_000], vec![0; 3_000]].concat());
    }

    #[test]
    fn a_cut_may_keep_all_or_any_sectors() {
        let all = disk().cut(Survival::All, &mut SeededRandom::new(1));
        assert_eq!(all.read(3_000, 6_000), [2; 6_000]);
        let torn = disk().cut(Survival::Sectors(500_000), &mut SeededRandom::new(1)).read(3_000, 6_000);
        let first = torn[0];
        // 3,000 is 440 bytes into a sector.
        assert!(torn[..72].iter().all(|byte| *byte == first));
        assert!(torn.contains(&2) && torn.iter().any(|byte| *byte != 2));
    }

    #[test]
    fn a_disk_without_power_takes_nothing_and_says_so() {
        let mut disk = disk();
        drop(disk.cut(Survival::None, &mut SeededRandom::new(1)));
        assert_eq!(disk.write(0, &[9]), Err(NoPower));
        assert_eq!(disk.flush(), Err(NoPower));
        assert_eq!(disk.read(0, 1), [0]);
        assert_eq!(disk.flush_count(), 1);
        assert_eq!(disk.operation_count(), 3);
    }

    #[test]
    fn the_power_goes_when_the_chosen_operation_arrives() {
        let mut disk = disk();
        disk.lose_power_after(1);
        assert_eq!(disk.write(0, &[3; 10]), Ok(()));
        assert!(disk.has_power());
        assert_eq!(disk.flush(), Err(NoPower));
        assert!(!disk.has_power());
        assert_eq!(disk.write(0, &[4; 10]), Err(NoPower));
        assert_eq!((disk.operation_count(), disk.flush_count()), (4, 1));
    }

    #[test]
    fn a_flush_that_finds_no_power_makes_nothing_durable() {
        let mut disk = disk();
        disk.lose_power_after(0);
        assert_eq!(disk.flush(), Err(NoPower));
        let image = disk.cut(Survival::None, &mut SeededRandom::new(1));
        assert_eq!(image.read(3_000, 6_000), [vec![1; 4_000], vec![0; 2_000]].concat());
    }
}
