//! `math.random` and `math.randomseed`. The same seed gives the same numbers on all machines.
//! Source: the generator of `lrand48` in POSIX.

use std::rc::Rc;

use mlua::{Function, Lua};

use super::native::{NativeArgs, NativeError, bad_argument, create_native, no_values, single_value};
use super::settings::RunSettings;

const MULTIPLIER: u64 = 0x5_DEEC_E66D;
const INCREMENT: u64 = 0xB;
const MASK: u64 = (1 << 48) - 1;
const SEED_LOW_BITS: u64 = 0x330E;
/// State of the generator before the first seed.
pub const FIRST_STATE: u64 = 0x1234_ABCD_0000 + SEED_LOW_BITS;
/// Random numbers are divided by this, so that the results are below 1.
const RANGE: f64 = 2_147_483_647.0;

pub fn next_state(state: u64) -> u64 {
    state.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & MASK
}

/// Creates `random` and `randomseed`.
pub fn create_functions(lua: &Lua, settings: &Rc<RunSettings>) -> mlua::Result<(Function, Function)> {
    let (settings, seeded) = (settings.clone(), settings.clone());
    let random = create_native(lua, move |lua, args| {
        let fraction = ((settings.next_random_state() >> 17) % RANGE as u64) as f64 / RANGE;
        single_value(lua, random_number(args, fraction)?)
    })?;
    let seed = create_native(lua, move |_, args| {
        let seed = args.integer("randomseed", 0)? as u32;
        seeded.set_random_state((u64::from(seed) << 16) + SEED_LOW_BITS);
        no_values()
    })?;
    Ok((random, seed))
}

fn random_number(args: &NativeArgs<'_>, random: f64) -> Result<f64, NativeError> {
    let empty = |index| bad_argument("random", index, "interval is empty");
    match args.len() {
        0 => Ok(random),
        1 => {
            let upper = args.integer("random", 0)? as f64;
            if upper < 1.0 { Err(empty(0)) } else { Ok((random * upper).floor() + 1.0) }
        }
        2 => {
            let (lower, upper) = (args.integer("random", 0)? as f64, args.integer("random", 1)? as f64);
            if lower > upper { Err(empty(1)) } else { Ok((random * (upper - lower + 1.0)).floor() + lower) }
        }
        _ => Err("wrong number of arguments".into()),
    }
}
