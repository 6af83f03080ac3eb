//! Stored forms as lists of fields.
#![allow(dead_code, reason = "each test program uses a part")]

use cairn_series::{Change, Error, Field, Query, RdbWriter, Series, Source};

#[derive(Clone, Debug, PartialEq)]
pub enum Stored {
    Integer(u64),
    /// The bits, so that NaN equals itself.
    Double(u64),
    Text(Vec<u8>),
}

pub fn fields_of(series: &Series, key: &[u8]) -> Vec<Stored> {
    let mut fields = Vec::new();
    let out = &mut |field: Field<'_>| {
        fields.push(match field {
            Field::Integer(integer) => Stored::Integer(integer),
            Field::Double(double) => Stored::Double(double.to_bits()),
            Field::Text(text) => Stored::Text(text.to_vec()),
        });
    };
    let mut writer = RdbWriter::start(series.clone(), key, out);
    while writer.step(out) {}
    fields
}

pub fn load(fields: &[Stored], version: u8) -> Result<Series, Error> {
    let mut source = Fields(fields.iter());
    let series = Series::read_rdb(&mut source, version)?;
    if source.0.len() == 0 { Ok(series) } else { Err(Error::Invalid) }
}

pub fn parts_of(series: &Series) -> Vec<Vec<u8>> {
    std::iter::successors(series.part(0), |(_, next)| series.part(*next)).map(|(part, _)| part).collect()
}

pub fn rebuild(head: &[u8], parts: &[Vec<u8>]) -> Result<Series, Error> {
    let mut series = Series::from_head(head)?;
    parts.iter().try_for_each(|part| series.load_part(part))?;
    Ok(series)
}

/// Returns the timestamps and the bits of the values.
pub fn bits_of(series: &Series, query: &Query) -> Vec<(u64, u64)> {
    series.range(query, None).unwrap().iter().map(|(timestamp, values)| (timestamp, values[0].to_bits())).collect()
}

struct Fields<'a>(std::slice::Iter<'a, Stored>);

impl Source for Fields<'_> {
    fn integer(&mut self) -> Result<u64, Error> {
        if let Some(Stored::Integer(integer)) = self.0.next() { Ok(*integer) } else { Err(Error::Invalid) }
    }

    fn double(&mut self) -> Result<f64, Error> {
        if let Some(Stored::Double(bits)) = self.0.next() { Ok(f64::from_bits(*bits)) } else { Err(Error::Invalid) }
    }

    fn text(&mut self) -> Result<Vec<u8>, Error> {
        if let Some(Stored::Text(text)) = self.0.next() { Ok(text.clone()) } else { Err(Error::Invalid) }
    }
}

pub fn apply(destination: &mut Series, change: &Change) {
    if let Some(edit) = change.edit_for(destination) {
        destination.apply(&edit).unwrap();
    }
}
