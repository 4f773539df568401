// Locates the binary. A build puts it beside the tests, but a package cannot mark it executable, and that
// directory may not be writable. So it is copied once to the user's cache, as the Java and Go helpers do.
using System.Runtime.InteropServices;

namespace Ottla;

internal static class Executable
{
    private static readonly Lazy<string> Own = new(Cached);

    /// <summary><c>OTTLA_PROGRAM</c> overrides the packaged binary.</summary>
    public static string Find() => Variable("OTTLA_PROGRAM") ?? Own.Value;

    private static string Cached()
    {
        var kernel = OperatingSystem.IsLinux() ? "linux" : OperatingSystem.IsMacOS() ? "osx" : "win";
        var system = $"{kernel}-{RuntimeInformation.ProcessArchitecture.ToString().ToLowerInvariant()}";
        // A build for a single platform has no per-platform directories.
        string[] folders = [Path.Join(AppContext.BaseDirectory, "runtimes", system, "native"), AppContext.BaseDirectory];
        var packed = folders.Select(folder => new FileInfo(Path.Join(folder, "ottla"))).FirstOrDefault(file => file.Exists);
        if (packed is null || OperatingSystem.IsWindows())
        {
            throw new OttlaException($"no package of Ottla has brought a program for {system}; OTTLA_PROGRAM names another one. On Windows, use the Docker image or WSL");
        }
        var folder = Path.Join(Caches(), "ottla", File.ReadAllText($"{packed.FullName}.sha256"));
        var program = new FileInfo(Path.Join(folder, "ottla"));
        if (!program.Exists || program.Length != packed.Length)
        {
            Directory.CreateDirectory(folder);
            // Tests run in parallel, so the file must appear atomically.
            var begun = packed.CopyTo(Path.Join(folder, Path.GetRandomFileName()));
            begun.UnixFileMode = UnixFileMode.UserRead | UnixFileMode.UserWrite | UnixFileMode.UserExecute;
            begun.MoveTo(program.FullName, overwrite: true);
        }
        return program.FullName;
    }

    private static string Caches()
    {
        var home = Environment.GetFolderPath(Environment.SpecialFolder.UserProfile, Environment.SpecialFolderOption.DoNotVerify);
        return Variable("XDG_CACHE_HOME") ?? Path.Join(home, OperatingSystem.IsMacOS() ? "Library/Caches" : ".cache");
    }

    private static string? Variable(string name) => Environment.GetEnvironmentVariable(name) is { Length: > 0 } value ? value : null;
}
