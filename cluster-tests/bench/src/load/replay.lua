-- The script for wrk. It sends the requests of a file, byte for byte, and ends with one line of JSON.
--
-- Arguments after `--`: the file, and the number of threads. In the file, a NUL byte separates the requests.
-- Each thread begins at another request. If the first request contains twelve `#`, only that request is sent, and a
-- unique number replaces them each time.

local threads_made = 0

function setup(thread)
    thread:set("thread_number", threads_made)
    threads_made = threads_made + 1
end

function init(args)
    local file = assert(io.open(args[1], "rb"))
    requests = {}
    for one in file:read("*a"):gmatch("[^%z]+") do
        requests[#requests + 1] = one
    end
    file:close()
    at = math.floor(#requests * thread_number / tonumber(args[2]))
    is_template = requests[1]:find("############", 1, true)
end

function request()
    at = at + 1
    if is_template then
        return (requests[1]:gsub("############", string.format("%02d%010d", thread_number, at)))
    end
    return requests[at % #requests + 1]
end

function done(summary)
    local errors = summary.errors
    io.write(string.format(
        '\n{"requests":%d,"us":%d,"refused":%d,"unanswered":%d}\n',
        summary.requests, summary.duration,
        errors.status, errors.connect + errors.read + errors.write + errors.timeout))
end
