title: ASP.NET Core
packages: [libicu76]
units: [app]
state: memory
version: ls /opt/dotnet/shared/Microsoft.AspNetCore.App
