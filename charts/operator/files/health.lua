-- Argo CD health check for every kind of myelin.dev and jetstream.nats.io. It uses no Lua library.
-- luacheck: read globals obj

local conditions = {}
for _, condition in ipairs(obj.status and obj.status.conditions or {}) do
  conditions[condition.type] = condition
end

local ready = conditions.Ready
if not ready or ready.observedGeneration ~= obj.metadata.generation then
  return { status = "Progressing", message = "waiting for the operator" }
end

for _, rule in ipairs({ { "Paused", "Suspended" }, { "Stalled", "Degraded" }, { "DataLost", "Degraded" } }) do
  local condition = conditions[rule[1]]
  if condition and condition.status == "True" then
    return { status = rule[2], message = condition.message }
  end
end

local by_reason = { Hibernating = "Suspended", Paused = "Suspended", Degraded = "Degraded", NoLeader = "Degraded" }
-- With PruneLast, the resource that has the stream is pruned only once its successor is healthy.
by_reason.AwaitingHandover = "Healthy"
local status = by_reason[ready.reason] or ready.status == "True" and "Healthy" or "Progressing"
return { status = status, message = ready.message }
