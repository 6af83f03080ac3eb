//! The value of a module in an RDB file is a sequence of fields.

use crate::Error;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Field<'a> {
    /// In an RDB file, this is an unsigned integer.
    Integer(u64),
    Double(f64),
    Text(&'a [u8]),
}

/// The fields of a stored form. Each method fails if the next field has another type.
pub trait Source {
    fn integer(&mut self) -> Result<u64, Error>;
    fn double(&mut self) -> Result<f64, Error>;
    fn text(&mut self) -> Result<Vec<u8>, Error>;
}

pub(super) type Out<'a> = &'a mut dyn FnMut(Field<'_>);

pub(super) fn write_integers<const N: usize>(integers: [u64; N], out: Out<'_>) {
    integers.into_iter().for_each(|integer| out(Field::Integer(integer)));
}

pub(super) fn read_integers<const N: usize>(source: &mut impl Source) -> Result<[u64; N], Error> {
    let mut integers = [0; N];
    for integer in &mut integers {
        *integer = source.integer()?;
    }
    Ok(integers)
}

pub(super) fn read_flag(source: &mut impl Source) -> Result<bool, Error> {
    match source.integer()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Error::Invalid),
    }
}

/// Returns the position of `item` in `all`. Positions begin at 1.
pub(super) fn code_of<T: PartialEq>(item: T, all: &[T]) -> u64 {
    all.iter().position(|other| *other == item).expect("the list has all variants") as u64 + 1
}

pub(super) fn from_code<T: Copy>(code: u64, all: &[T]) -> Result<T, Error> {
    (1..).zip(all).find(|(other, _)| *other == code).map(|(_, item)| *item).ok_or(Error::Invalid)
}
