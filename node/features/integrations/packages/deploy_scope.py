"""Limits a caller who has `code:deploy`, but not `cluster:admin`, to the code of their own tenants."""

from __future__ import annotations

from dataclasses import dataclass

from node.api.call import Call
from node.api.shared.partitions import query_partitions
from node.authorization.evaluator import CLUSTER
from node.authorization.permissions import Permission, permits
from node.errors import Forbidden
from node.features.integrations.packages.queries import GetTenantsUsing
from node.language.packages.descriptions import PackageDescription, deploy_command, shared_names
from node.language.packages.pins import BUNDLED_INTEGRATIONS
from node.schema.feature_levels import LEVEL_0_24


@dataclass(frozen=True, slots=True)
class DeployScope:
    """The packages that the caller of a request may add and delete. The checks raise `Forbidden`."""

    call: Call
    is_admin: bool

    @classmethod
    async def of(cls, call: Call) -> DeployScope:
        if call.node.level() < LEVEL_0_24:  # The route has required `cluster:admin`.
            return cls(call, is_admin=True)
        try:
            await call.check(Permission.CLUSTER_ADMIN, CLUSTER)
        except Forbidden:
            return cls(call, is_admin=False)
        return cls(call, is_admin=True)

    @property
    def is_one_tenant(self) -> bool:
        """Whether the caller deploys only for the tenant of the request."""
        caller = self.call.caller
        return not (self.is_admin or (caller.everywhere and permits(caller, Permission.WRITE)))

    def tenant_of(self, name: str) -> str:
        """Return the tenant to record for a new version of a package."""
        return (
            self.call.caller.tenant if deploy_command(name) and self.call.node.level() >= LEVEL_0_24 else ""
        )

    async def check_package(self, name: str) -> None:
        """Check that the caller may add or delete versions of the package with this name."""
        if self.is_admin:
            return
        if not deploy_command(name):
            raise _needs_admin(f"{name} is an integration, so adding or deleting it")
        if self.is_one_tenant and not await self._is_free_or_own(name):
            raise Forbidden(
                f"the package {name} is not the code of tenant {self.call.caller.tenant} alone: rename your project "
                "or file, or deploy it with a token for all tenants"
            )

    def check_contents(self, package: PackageDescription) -> None:
        """Check that deployed code declares nothing that could take the place of an integration."""
        if self.is_admin:
            return
        for name in sorted({*package.connections, *package.triggers}):
            raise _needs_admin(f"{name} is a connection type or a trigger for all tenants, so declaring it")
        for name in sorted(shared_names(package, "steps")):
            prefix, dot, _ = name.partition(".")
            if dot and prefix in BUNDLED_INTEGRATIONS:
                raise Forbidden(f"the step type {name} has the prefix of the {prefix} integration: rename it")

    async def _is_free_or_own(self, name: str) -> bool:
        """A version from before feature level 21 has no tenant, so it belongs to the only tenant that uses it."""
        catalog, tenant = self.call.node.catalog, self.call.caller.tenant
        await catalog.refresh()
        rows = [row for row in catalog.rows.values() if row.described.name == name]
        tenants = {row.tenant for row in rows} - {""}
        if shared := [row.described.pin for row in rows if not row.is_private]:
            tenants.update(*(await query_partitions(self.call, GetTenantsUsing(shared))).complete().values())
        return not rows or tenants == {tenant}


def _needs_admin(what: str) -> Forbidden:
    return Forbidden(
        f"{what} needs {Permission.CLUSTER_ADMIN}, not only {Permission.DEPLOY}: ask a cluster admin"
    )
