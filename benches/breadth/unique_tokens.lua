-- Makes wrk send each request with the next token of a file, whose path follows `--`.

local next_token

function init(arguments)
   next_token = io.lines(arguments[#arguments])
end

function request()
   local token = next_token()
   if not token then
      io.stderr:write("all tokens have been sent; raise UNIQUE_TOKENS_PER_SECOND in load.py\n")
      os.exit(1)
   end

   wrk.headers["Authorization"] = "Bearer " .. token
   return wrk.format()
end
