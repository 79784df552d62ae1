# Health checks for Fluvial's kinds, on a hub and in member clusters. Add them to Argo CD's settings:
#
#   kubectl --namespace argocd patch configmap argocd-cm --patch-file deploy/argocd/health.yaml
#
# If argocd-cm has `resource.customizations` already, merge the two by hand: only this key takes wildcards.
data:
  resource.customizations: |
    "fluvial.io/*":
      health.lua: &health |
        local status, spec = obj.status or {}, obj.spec or {}
        local conditions = {}
        for _, condition in ipairs(status.conditions or {}) do
          conditions[condition.type] = condition
        end
        local ready, stalled = conditions.Ready, conditions.Stalled

        if status.observedGeneration ~= nil and status.observedGeneration ~= obj.metadata.generation then
          return { status = "Progressing", message = "waiting for its controller" }
        end
        if ready == nil then
          -- A kind without a status, or an object that Fluid's controllers serve.
          if status.phase == nil or status.phase == "Bound" or status.phase == "Complete" then
            return { status = "Healthy" }
          end
          return { status = status.phase == "Failed" and "Degraded" or "Progressing", message = status.phase }
        end

        local health = "Progressing"
        if stalled ~= nil and stalled.status == "True" then
          health = "Degraded"
        elseif spec.pause == true and status.phase ~= "Complete" then
          health = "Suspended"
        elseif ready.status == "True" then
          health = "Healthy"
        end
        return { status = health, message = ready.message }
    "data.fluid.io/*":
      health.lua: *health
