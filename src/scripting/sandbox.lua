-- The environment of scripts. This chunk runs once in each Lua state, before any script.
--
-- All scripts of a state share its tables, so these must be read-only. A script accesses a shared table through a
-- proxy: an empty table whose metatable forwards reads to the real table and rejects writes. Lua functions that ignore
-- metatables, such as next and rawset, are replaced by functions that know the proxies.
--
-- Natives are functions in Rust. They return an error or nil as first result. A Lua wrapper raises this error. So the
-- message names the line in the script, and pcall returns a plain Lua value.

local natives, constants, deprecated = ...

local error, type, tostring, tonumber, select = error, type, tostring, tonumber, select
local unpack, next, pairs = unpack, next, pairs
local pcall, xpcall, setmetatable, getmetatable, rawset, rawget = pcall, xpcall, setmetatable, getmetatable, rawset, rawget
local setfenv, getfenv, loadstring, byte, concat, insert = setfenv, getfenv, loadstring, string.byte, table.concat, table.insert
local resume = coroutine.resume
local is_stopped = natives.is_stopped

local READ_ONLY = "Attempt to modify a readonly table"

-- The real table of each proxy.
local proxied_tables = setmetatable({}, { __mode = "k" })

local function reject_write()
    error(READ_ONLY, 2)
end

local function missing_global(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end

-- Returns a proxy of a table. Tables inside it are replaced by proxies, too.
local function protect(real)
    for key, value in pairs(real) do
        if type(value) == "table" and not proxied_tables[value] then
            real[key] = protect(value)
        end
    end
    local proxy = setmetatable({}, { __index = real, __newindex = reject_write, __metatable = false })
    proxied_tables[proxy] = real
    return proxy
end

-- ---- natives ------------------------------------------------------------------------------------------------------

local function return_or_raise(failure, ...)
    if failure then
        error(failure, 3)
    end
    return ...
end

-- Returns a function that calls a native and raises its error at the line of the caller.
local function raise_failure(native)
    return function(...)
        return return_or_raise(native(...))
    end
end

local function raise_all(natives)
    local functions = {}
    for name, native in pairs(natives) do
        functions[name] = raise_failure(native)
    end
    return functions
end

-- ---- functions that ignore metatables -----------------------------------------------------------------------------

local function check_table(value, name)
    if type(value) ~= "table" then
        local got = value == nil and "nil" or type(value)
        error("bad argument #1 to '" .. name .. "' (table expected, got " .. got .. ")", 3)
    end
end

local function next_of_proxy(table, key)
    check_table(table, "next")
    return next(proxied_tables[table] or table, key)
end

local base_functions = {
    _VERSION = _VERSION,
    assert = assert,
    collectgarbage = collectgarbage,
    error = error,
    gcinfo = gcinfo,
    ipairs = ipairs,
    next = next_of_proxy,
    rawequal = rawequal,
    select = select,
    tonumber = tonumber,
    tostring = tostring,
    type = type,
}

-- Maximum number of results that fit on Lua's stack. Lua's own unpack does not check this if the number overflows.
local RESULTS_MAX = 7999
-- Lua converts indexes to integers of 32 bits.
local INDEX_MAX = 2147483647

function base_functions.unpack(list, first, last)
    check_table(list, "unpack")
    local from, to = tonumber(first) or 1, tonumber(last) or #list
    -- The first condition is also true for NaN.
    if not (to - from < RESULTS_MAX) or from <= to and (from < -INDEX_MAX - 1 or to > INDEX_MAX) then
        error("too many results to unpack", 2)
    elseif from > to then
        return
    elseif first == nil and last == nil then
        -- Call unpack without the two nil arguments, because they would use stack space.
        return unpack(list)
    end
    return unpack(list, first, last)
end

function base_functions.pairs(table)
    check_table(table, "pairs")
    if proxied_tables[table] then
        return next_of_proxy, table, nil
    end
    return pairs(table)
end

function base_functions.rawget(table, key)
    check_table(table, "rawget")
    return rawget(proxied_tables[table] or table, key)
end

function base_functions.rawset(table, key, value)
    check_table(table, "rawset")
    if proxied_tables[table] then
        error(READ_ONLY, 2)
    end
    return rawset(table, key, value)
end

function base_functions.setmetatable(table, metatable)
    check_table(table, "setmetatable")
    if proxied_tables[table] then
        error(READ_ONLY, 2)
    end
    return setmetatable(table, metatable)
end

-- For each proxy, the read-only table that getmetatable returns to scripts.
local metatables = setmetatable({}, { __mode = "k" })

function base_functions.getmetatable(value)
    if proxied_tables[value] then
        return metatables[value]
    end
    return getmetatable(value)
end

-- ---- catching errors ----------------------------------------------------------------------------------------------

-- Returns true if scripts must not catch this error: the server is stopping the script, or memory has run out.
local function ends_run(failure)
    return is_stopped() or failure == "not enough memory"
end

-- Returns the results of pcall, with the text of an error instead of its table.
local function pcall_results(ok, ...)
    if ok then
        return true, ...
    end
    local failure = ...
    if ends_run(failure) then
        error(failure, 0)
    end
    if type(failure) == "table" then
        local text = rawget(failure, "err")
        if type(text) == "string" then
            return false, text
        end
    elseif type(failure) == "userdata" then
        return false, tostring(failure)
    end
    return false, failure
end

function base_functions.pcall(...)
    return pcall_results(pcall(...))
end

local function xpcall_results(ok, ...)
    if not ok and ends_run((...)) then
        error((...), 0)
    end
    return ok, ...
end

function base_functions.xpcall(...)
    return xpcall_results(xpcall(...))
end

local coroutines = {}
for name, value in pairs(coroutine) do
    coroutines[name] = value
end

function coroutines.resume(...)
    return xpcall_results(resume(...))
end

-- ---- libraries ----------------------------------------------------------------------------------------------------

local function copy(library)
    local functions = {}
    for name, value in pairs(library) do
        functions[name] = value
    end
    return functions
end

local table_functions = copy(table)
function table_functions.insert(...)
    local list = ...
    check_table(list, "insert")
    if proxied_tables[list] then
        error(READ_ONLY, 2)
    end
    return insert(...)
end

local math_functions = copy(math)
math_functions.random = raise_failure(natives.random)
math_functions.randomseed = raise_failure(natives.randomseed)

base_functions.bit = protect(raise_all(natives.bit))
base_functions.cjson = raise_all(natives.cjson)
base_functions.cjson.null = constants.null
base_functions.cjson._NAME = "cjson"
base_functions.cjson._VERSION = "2.1.0"
base_functions.cjson = protect(base_functions.cjson)
base_functions.cmsgpack = raise_all(natives.cmsgpack)
base_functions.cmsgpack._NAME = "cmsgpack"
base_functions.cmsgpack._VERSION = "lua-cmsgpack 0.4.0"
base_functions.cmsgpack._COPYRIGHT = "MessagePack for Lua"
base_functions.cmsgpack._DESCRIPTION = "MessagePack C implementation for Lua"
base_functions.cmsgpack = protect(base_functions.cmsgpack)
base_functions.struct = protect(raise_all(natives.struct))
base_functions.coroutine = protect(coroutines)
base_functions.math = protect(math_functions)
base_functions.os = protect({ clock = os.clock })
base_functions.table = protect(table_functions)

local strings = getmetatable("").__index
local string_proxy = setmetatable({}, { __index = strings, __newindex = reject_write, __metatable = false })
proxied_tables[string_proxy] = strings
base_functions.string = string_proxy
getmetatable("").__metatable = protect({ __index = string_proxy })

-- ---- redis --------------------------------------------------------------------------------------------------------

local api = raise_all(natives.redis)
for name, value in pairs(constants.redis) do
    api[name] = value
end

api.call, api.pcall = natives.call, natives.pcall

local function return_failure(native)
    return function(...)
        local failure, value = native(...)
        return failure or value
    end
end

api.error_reply = return_failure(natives.error_reply)
api.status_reply = return_failure(natives.status_reply)

local eval_api = copy(api)
function eval_api.breakpoint()
    return false
end
function eval_api.debug() end
function eval_api.replicate_commands()
    return true
end

-- ---- environments -------------------------------------------------------------------------------------------------

-- Creates read-only globals with this redis table. Returns their proxy, the real table and the metatable of the proxy.
local function environment(api)
    local globals = copy(base_functions)
    globals.redis = protect(api)
    globals.server = globals.redis
    local proxy_metatable = { __index = globals, __newindex = reject_write, __metatable = false }
    local proxy = setmetatable({}, proxy_metatable)
    proxied_tables[proxy] = globals
    globals._G = proxy
    metatables[proxy] = protect({ __index = missing_global, __newindex = reject_write })
    setmetatable(globals, { __index = missing_global })

    -- Compiles source text only. Lua does not check bytecode, so a script could damage memory with it.
    local function compile(text, name)
        if type(text) == "string" and byte(text, 1) == 27 then
            return nil, "attempt to load chunk with wrong mode"
        end
        local compiled, failure = loadstring(text, name)
        if compiled then
            setfenv(compiled, proxy)
        end
        return compiled, failure
    end
    globals.loadstring = compile
    function globals.load(read, name)
        local pieces = {}
        repeat
            local piece = read()
            pieces[#pieces + 1] = piece
        until piece == nil or piece == ""
        return compile(concat(pieces), name or "=(load)")
    end
    if deprecated then
        globals.newproxy, globals.getfenv, globals.setfenv = newproxy, getfenv, setfenv
    end
    return proxy, globals, proxy_metatable
end

local eval_proxy, eval_globals = environment(eval_api)
local function_proxy, function_globals, function_link = environment(api)

-- The redis table while a library is loaded. It is the only global then. Valkey also calls it `server`.
local library_api = {
    register_function = raise_failure(natives.register_function),
    log = api.log,
    LOG_DEBUG = api.LOG_DEBUG,
    LOG_VERBOSE = api.LOG_VERBOSE,
    LOG_NOTICE = api.LOG_NOTICE,
    LOG_WARNING = api.LOG_WARNING,
    REDIS_VERSION = api.REDIS_VERSION,
    REDIS_VERSION_NUM = api.REDIS_VERSION_NUM,
    SERVER_NAME = api.SERVER_NAME,
    VALKEY_VERSION = api.VALKEY_VERSION,
    VALKEY_VERSION_NUM = api.VALKEY_VERSION_NUM,
}
setmetatable(library_api, { __index = missing_global })
local library_proxy = protect(library_api)
local library_globals = setmetatable({ redis = library_proxy, server = library_proxy }, { __index = missing_global })

-- ---- running ------------------------------------------------------------------------------------------------------

-- Converts an error to a table with its text and the position in the script.
local script_position = natives.script_position
local function describe_error(failure)
    if type(failure) ~= "table" or proxied_tables[failure] then
        failure = { err = "ERR " .. tostring(failure) }
    end
    local source, line = script_position()
    if source then
        rawset(failure, "source", source)
        rawset(failure, "line", line)
    end
    return failure
end

-- Compiled scripts by id, and the functions of loaded libraries by library id and name. The server assigns the ids.
local scripts, libraries = {}, {}

local function store_script(id, script)
    scripts[id] = script
end

local function store_library(id, callbacks)
    libraries[id] = callbacks
end

local function remove_code(id)
    scripts[id], libraries[id] = nil, nil
end

local function load_library(code)
    setfenv(code, function_proxy)
    function_link.__index = library_globals
    local ok, failure = pcall(code)
    function_link.__index = function_globals
    return ok, failure
end

return eval_proxy, { scripts, libraries, eval_globals, describe_error },
    store_script, store_library, remove_code, load_library
