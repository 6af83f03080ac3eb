//! A cuckoo filter, after Fan and others. An item is one byte, its *fingerprint*, in one of two buckets. If no place can
//! be freed for it, the filter gets another table.
//!
//! ```text
//! stored  tables; buckets of the first table; items; removals; bucket size; iterations; growth;
//!         for each table: buckets, cells
//! header  items, buckets, removals, tables (8 bytes each); bucket size, iterations, growth (2 each)
//! ```

use smallvec::SmallVec;

use crate::hash::{MULTIPLIER_32, murmur_64};
use crate::stored::{read_cells, take};
use crate::{Cells, Chunks, Error, Field, Reader, Room, Sketch, Source, check, reserve};

const EMPTY: u8 = 0;
const TABLES_MAX: usize = u16::MAX as usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CuckooSettings {
    pub bucket_size: u8,
    /// An insertion moves at most this many fingerprints.
    pub iterations: u16,
    /// The factor from the size of a table to that of the next one. With 0, there is only one table.
    pub growth: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Table {
    /// A power of 2.
    bucket_count: u64,
    bucket_size: u8,
    cells: Cells,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cuckoo {
    settings: CuckooSettings,
    /// The list is never empty. A later table is never smaller than an earlier table.
    tables: Vec<Table>,
    item_count: u64,
    /// The removals since the last compaction.
    removal_count: u64,
}

/// A fingerprint, and a number whose low bits are one of its buckets.
#[derive(Clone, Copy)]
struct Hash {
    fingerprint: u8,
    bucket: u64,
}

impl Hash {
    fn of(item: &[u8]) -> Hash {
        let bucket = murmur_64(item, 0);
        Hash { fingerprint: (bucket % 255 + 1) as u8, bucket }
    }

    fn other_bucket(self) -> u64 {
        self.bucket ^ (u64::from(self.fingerprint) * u64::from(MULTIPLIER_32))
    }
}

impl Table {
    #[inline(always)]
    fn places_in(&self, bucket: u64) -> std::ops::Range<usize> {
        let start = (bucket & (self.bucket_count - 1)) as usize * usize::from(self.bucket_size);
        start..start + usize::from(self.bucket_size)
    }

    #[inline(always)]
    fn at(&self, place: usize) -> u8 {
        self.cells.get::<1>(place)[0]
    }

    /// Returns the places in the two buckets of an item that have this content.
    #[inline(always)]
    fn find(&self, hash: Hash, content: u8) -> impl Iterator<Item = usize> {
        let places = self.places_in(hash.bucket).chain(self.places_in(hash.other_bucket()));
        places.filter(move |place| self.at(*place) == content)
    }

    /// Returns false if no bucket of the item has `old`.
    fn replace(&mut self, hash: Hash, old: u8, new: u8) -> bool {
        let place = self.find(hash, old).next();
        place.inspect(|place| self.cells.set(*place, [new])).is_some()
    }

    /// Moves other fingerprints to their second buckets. Returns false and changes nothing if this frees no place.
    fn displace(&mut self, mut homeless: Hash, iterations: u16) -> bool {
        let mut replaced = SmallVec::<[(usize, u8); 32]>::new();
        for step in 0..usize::from(iterations) {
            let place = self.places_in(homeless.bucket).start + step % usize::from(self.bucket_size);
            let victim = Hash { fingerprint: self.at(place), bucket: homeless.bucket };
            self.cells.set(place, [homeless.fingerprint]);
            replaced.push((place, victim.fingerprint));
            homeless = Hash { bucket: victim.other_bucket(), ..victim };
            if let Some(free) = self.places_in(homeless.bucket).find(|place| self.at(*place) == EMPTY) {
                self.cells.set(free, [homeless.fingerprint]);
                return true;
            }
        }
        replaced.into_iter().rev().for_each(|(place, fingerprint)| self.cells.set(place, [fingerprint]));
        false
    }
}

impl Cuckoo {
    /// Rounds the number of buckets and the growth up to powers of 2.
    pub fn new(capacity: u64, mut settings: CuckooSettings, room: Room<'_>) -> Result<Cuckoo, Error> {
        check(settings.bucket_size > 0 && settings.iterations > 0)?;
        if settings.growth > 0 {
            settings.growth = settings.growth.checked_next_power_of_two().ok_or(Error::Invalid)?;
        }
        let mut filter = Cuckoo { settings, tables: Vec::new(), item_count: 0, removal_count: 0 };
        let bucket_count = (capacity / u64::from(settings.bucket_size)).checked_next_power_of_two();
        filter.add_table(bucket_count.ok_or(Error::TooLarge)?, room).map(|()| filter)
    }

    fn add_table(&mut self, bucket_count: u64, room: Room<'_>) -> Result<(), Error> {
        let bucket_size = self.settings.bucket_size;
        let cells = Cells::zeroed(reserve(self.memory_bytes(), &[bucket_count, bucket_size.into()], room)?);
        self.tables.push(Table { bucket_count, bucket_size, cells });
        Ok(())
    }

    pub fn settings(&self) -> CuckooSettings {
        self.settings
    }

    /// Returns the number of buckets in the first table.
    pub fn bucket_count(&self) -> u64 {
        self.tables[0].bucket_count
    }

    pub fn table_count(&self) -> usize {
        self.tables.len()
    }

    pub fn item_count(&self) -> u64 {
        self.item_count
    }

    pub fn removal_count(&self) -> u64 {
        self.removal_count
    }

    pub fn contains(&self, item: &[u8]) -> bool {
        let hash = Hash::of(item);
        self.tables.iter().any(|table| table.find(hash, hash.fingerprint).next().is_some())
    }

    /// Returns an upper bound for the number of times that the filter has the item.
    pub fn count(&self, item: &[u8]) -> usize {
        let hash = Hash::of(item);
        self.tables.iter().map(|table| table.find(hash, hash.fingerprint).count()).sum()
    }

    /// Returns the starts of the buckets of an item in the last table, so that the caller can prefetch them.
    pub fn bytes_of(&self, item: &[u8]) -> [&u8; 2] {
        let (hash, last) = (Hash::of(item), &self.tables[self.tables.len() - 1]);
        [hash.bucket, hash.other_bucket()].map(|bucket| &last.cells.get::<1>(last.places_in(bucket).start)[0])
    }

    /// Adds the item, also if the filter has it already.
    pub fn add(&mut self, item: &[u8], room: Room<'_>) -> Result<(), Error> {
        let (hash, last) = (Hash::of(item), self.tables.len() - 1);
        let item_count = self.item_count.checked_add(1).ok_or(Error::Overflow)?;
        if !self.tables.iter_mut().rev().any(|table| table.replace(hash, EMPTY, hash.fingerprint))
            && !self.tables[last].displace(hash, self.settings.iterations)
        {
            if self.settings.growth == 0 || self.tables.len() == TABLES_MAX {
                return Err(Error::Full);
            }
            self.add_table(self.tables[last].bucket_count * u64::from(self.settings.growth), room)?;
            assert!(self.tables[last + 1].replace(hash, EMPTY, hash.fingerprint), "the new table is empty");
        }
        self.item_count = item_count;
        Ok(())
    }

    /// Removes the item once. Returns false if the filter lacks it.
    pub fn remove(&mut self, item: &[u8]) -> bool {
        let hash = Hash::of(item);
        if !self.tables.iter_mut().rev().any(|table| table.replace(hash, hash.fingerprint, EMPTY)) {
            return false;
        }
        (self.item_count, self.removal_count) =
            (self.item_count.saturating_sub(1), self.removal_count.saturating_add(1));
        if self.tables.len() > 1 && self.removal_count > self.item_count / 10 {
            while self.tables.len() > 1 && self.empty_table(self.tables.len() - 1) {}
            self.removal_count = 0;
        }
        true
    }

    /// Moves as many fingerprints as possible to earlier tables.
    pub fn compact(&mut self) {
        (1..self.tables.len()).rev().for_each(|index| _ = self.empty_table(index));
        self.removal_count = 0;
    }

    /// Moves the fingerprints of a table to earlier ones. Returns true if it is empty then. An empty last table is removed.
    fn empty_table(&mut self, index: usize) -> bool {
        let (earlier, [table, ..]) = self.tables.split_at_mut(index) else { unreachable!("the table exists") };
        let mut is_empty = true;
        for place in 0..table.cells.byte_count() {
            let hash = Hash { fingerprint: table.at(place), bucket: (place / usize::from(table.bucket_size)) as u64 };
            if hash.fingerprint == EMPTY {
                continue;
            } else if earlier.iter_mut().any(|other| other.replace(hash, EMPTY, hash.fingerprint)) {
                table.cells.set(place, [EMPTY]);
            } else {
                is_empty = false;
            }
        }
        if is_empty && index == self.tables.len() - 1 {
            self.tables.pop();
        }
        is_empty
    }
}

impl Sketch for Cuckoo {
    const NAME: &'static str = "MBbloomCF";
    const VERSION: u8 = 4;

    fn write(&self, _: Reader, out: &mut dyn FnMut(Field<'_>)) {
        let CuckooSettings { bucket_size, iterations, growth } = self.settings;
        let counts = [self.tables.len() as u64, self.bucket_count(), self.item_count, self.removal_count];
        let numbers = counts.into_iter().chain([bucket_size.into(), iterations.into(), growth.into()]);
        let of_tables =
            self.tables.iter().flat_map(|table| [Field::Integer(table.bucket_count), Field::Cells(&table.cells)]);
        numbers.map(Field::Integer).chain(of_tables).for_each(out);
    }

    fn read(source: &mut impl Source) -> Result<Cuckoo, Error> {
        let (table_count, mut bucket_count) = (source.small::<u16>()?, source.integer()?);
        let (item_count, removal_count, bucket_size) = (source.integer()?, source.integer()?, source.small()?);
        let settings = CuckooSettings { bucket_size, iterations: source.small()?, growth: source.small()? };
        check(table_count > 0 && bucket_size > 0 && (settings.growth == 0 || settings.growth.is_power_of_two()))?;
        let mut tables = Vec::new();
        for _ in 0..table_count {
            check(source.integer()? == bucket_count && bucket_count.is_power_of_two())?;
            tables.push(Table {
                bucket_count,
                bucket_size,
                cells: read_cells(source, &[bucket_count, bucket_size.into()])?,
            });
            bucket_count *= u64::from(settings.growth);
        }
        Ok(Cuckoo { settings, tables, item_count, removal_count })
    }

    fn cells(&self) -> impl Iterator<Item = &Cells> {
        self.tables.iter().map(|table| &table.cells)
    }

    fn cells_mut(&mut self) -> impl Iterator<Item = &mut Cells> {
        self.tables.iter_mut().map(|table| &mut table.cells)
    }

    fn memory_bytes(&self) -> usize {
        let list_bytes = self.tables.capacity() * size_of::<Table>();
        size_of::<Cuckoo>() + list_bytes + self.cells().map(Cells::memory_bytes).sum::<usize>()
    }
}

impl Chunks for Cuckoo {
    fn header(&self) -> Vec<u8> {
        let CuckooSettings { bucket_size, iterations, growth } = self.settings;
        let counts = [self.item_count, self.bucket_count(), self.removal_count, self.tables.len() as u64];
        [
            counts.map(u64::to_le_bytes).as_flattened(),
            [bucket_size.into(), iterations, growth].map(u16::to_le_bytes).as_flattened(),
        ]
        .concat()
    }

    fn from_header(mut header: &[u8], room: Room<'_>) -> Result<Cuckoo, Error> {
        let wide = |rest: &mut &[u8]| take(rest).map(u64::from_le_bytes);
        let narrow = |rest: &mut &[u8]| take(rest).map(u16::from_le_bytes).map(u64::from);
        let rest = &mut header;
        let (items, buckets, removals, tables) = (wide(rest)?, wide(rest)?, wide(rest)?, wide(rest)?);
        let (bucket_size, iterations, growth) = (narrow(rest)?, narrow(rest)?, narrow(rest)?);
        check(rest.is_empty() && tables <= TABLES_MAX as u64)?;
        let sizes =
            std::iter::successors(Some(buckets), |last| Some(last.saturating_mul(growth))).take(tables as usize);
        let head = [tables, buckets, items, removals, bucket_size, iterations, growth].into_iter().chain(sizes);
        Cuckoo::from_head(&head.flat_map(u64::to_le_bytes).collect::<Vec<u8>>(), room)
    }
}
