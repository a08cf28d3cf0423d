var app = WebApplication.Create(args);
long count = 0;
app.MapPost("/", () => Interlocked.Increment(ref count));
app.MapGet("/", () => Interlocked.Read(ref count));
app.Run();
