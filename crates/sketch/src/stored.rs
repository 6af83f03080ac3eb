//! The stored form of a sketch is a sequence of [`Field`]s, as in the RDB files of Redis.
//!
//! A large sketch is stored in steps. Its *head* has all fields except the content of the [`Cells`]. All cells of a
//! sketch together are one range of offsets, and each *part* fills a piece of it. Cells can have any content.
//!
//! ```text
//! head  for each integer or double its 8 bytes; for each text its length in 8 bytes, and its bytes. All little-endian
//! ```

use crate::{Cells, Error, Room, check, reserve};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Field<'a> {
    Integer(u64),
    Double(f64),
    Text(&'a [u8]),
    /// In an RDB file, this is a text.
    Cells(&'a Cells),
}

/// The program that loads a stored form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    Cairn,
    /// It loses the values of a t-digest that are not merged yet.
    Redis,
}

/// The fields of a stored form. Each method fails if the next field has another type.
pub trait Source {
    fn integer(&mut self) -> Result<u64, Error>;
    fn double(&mut self) -> Result<f64, Error>;
    fn text(&mut self) -> Result<Vec<u8>, Error>;
    /// Also fails if the field has another length.
    fn cells(&mut self, byte_count: usize) -> Result<Cells, Error>;

    /// Counts memory that the sketch will allocate. Fails if this exceeds the limit of the source.
    fn take_room(&mut self, _bytes: usize) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the program for which the fields were written.
    fn form(&self) -> Reader {
        Reader::Redis
    }

    /// Fails if the integer does not fit into `N`.
    fn small<N: TryFrom<u64>>(&mut self) -> Result<N, Error> {
        self.integer()?.try_into().map_err(|_| Error::Invalid)
    }
}

/// A clone shares the large arrays with its original.
pub trait Sketch: Clone + Send + Sync + 'static {
    /// The name and the version of the module type in Redis.
    const NAME: &'static str;
    const VERSION: u8;

    fn write(&self, reader: Reader, out: &mut dyn FnMut(Field<'_>));
    fn read(source: &mut impl Source) -> Result<Self, Error>;

    fn cells(&self) -> impl Iterator<Item = &Cells>;
    fn cells_mut(&mut self) -> impl Iterator<Item = &mut Cells>;

    /// Includes the sketch itself.
    fn memory_bytes(&self) -> usize;

    fn head(&self) -> Vec<u8> {
        let mut head = Vec::new();
        self.write(Reader::Cairn, &mut |field| match field {
            Field::Integer(integer) => head.extend(integer.to_le_bytes()),
            Field::Double(double) => head.extend(double.to_le_bytes()),
            Field::Text(text) => head.extend((text.len() as u64).to_le_bytes().iter().chain(text)),
            Field::Cells(_) => {}
        });
        head
    }

    /// Returns a sketch whose cells are 0.
    fn from_head(head: &[u8], room: Room<'_>) -> Result<Self, Error> {
        // The first pass checks the head and adds up the sizes. It allocates no cells.
        let mut plan = Head { rest: head, planned_bytes: Some(0) };
        Self::read(&mut plan)?;
        check(plan.rest.is_empty())?;
        reserve(0, plan.planned_bytes.as_slice(), room)?;
        Self::read(&mut Head { rest: head, planned_bytes: None })
    }

    /// Returns the part that begins at an offset. It has at most 64 KB. Returns `None` at the end.
    fn part(&self, offset: usize) -> Option<&[u8]> {
        locate(self.cells(), offset).map(|(cells, offset)| cells.rest_of_page(offset))
    }

    /// The bytes must be within one of the [`Cells`].
    fn load_part(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Error> {
        check(locate(self.cells_mut(), offset).is_some_and(|(cells, offset)| cells.write(offset, bytes)))
    }
}

/// Returns the cells that have an offset, and the offset in them.
pub(crate) fn locate<C: std::ops::Deref<Target = Cells>>(
    all: impl Iterator<Item = C>,
    mut offset: usize,
) -> Option<(C, usize)> {
    for cells in all {
        if offset < cells.byte_count() {
            return Some((cells, offset));
        }
        offset -= cells.byte_count();
    }
    None
}

/// Takes a number of bytes from the start.
pub(crate) fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Error> {
    rest.split_off(..N).and_then(|bytes| bytes.try_into().ok()).ok_or(Error::Invalid)
}

struct Head<'a> {
    rest: &'a [u8],
    /// `None` if the cells are allocated.
    planned_bytes: Option<u64>,
}

impl Source for Head<'_> {
    fn form(&self) -> Reader {
        Reader::Cairn
    }

    fn integer(&mut self) -> Result<u64, Error> {
        take(&mut self.rest).map(u64::from_le_bytes)
    }

    fn double(&mut self) -> Result<f64, Error> {
        take(&mut self.rest).map(f64::from_le_bytes)
    }

    fn text(&mut self) -> Result<Vec<u8>, Error> {
        let length = self.small()?;
        self.rest.split_off(..length).map(<[u8]>::to_vec).ok_or(Error::Invalid)
    }

    fn cells(&mut self, byte_count: usize) -> Result<Cells, Error> {
        self.planned_bytes = self.planned_bytes.map(|sum| sum.saturating_add(byte_count as u64));
        Ok(Cells::zeroed(if self.planned_bytes.is_some() { 0 } else { byte_count }))
    }
}

/// Reads cells whose size is the product of `factors`.
pub(crate) fn read_cells(source: &mut impl Source, factors: &[u64]) -> Result<Cells, Error> {
    source.cells(reserve(0, factors, &|_| true)?)
}
